//go:build integration

package sdks

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// TestCheckout replaces a service of each SDK by a version with new fields, while clients of each SDK place orders, the
// provider is slow or fails, and the leader is killed. No field may be lost, and no program sets a timeout.
func TestCheckout(t *testing.T) {
	for _, language := range checkoutLanguages {
		currentPrograms(t, language)
	}
	r := &rollout{checkout: startCheckout(t, checkoutLanguages...)}
	var old []instance
	for _, language := range checkoutLanguages {
		old = append(old, r.deploy(t, language, 1, currentPrograms(t, language).service))
		r.startClient(t, language, currentPrograms(t, language).client)
	}
	r.exercise(t, newFields{})
	r.sendFieldsFirst(t)

	stopLoad := r.startLoad(t)
	defer stopLoad()
	// Under load, the clients send the new fields to the last two services before those know them.
	for i, language := range checkoutLanguages {
		r.deploy(t, language, 2, currentPrograms(t, language).service)
		r.deployed.Add(1)
		if i == 1 {
			r.sendsFields.Store(true)
			r.expect(t, "UNKNOWN_FIELD", func() *order { return r.orderAt(r.services[i+1], 0, "good").with(bothFields) })
		}
	}
	r.exercise(t, bothFields)
	r.failOverDuringCharges(t)

	term := r.term(t)
	slow := r.beginSlowCharges(t)
	for _, in := range old {
		r.terminateDuringCharge(t, in)
	}
	r.exercise(t, bothFields)
	stopLoad()

	r.audit(t)
	for _, o := range slow {
		wantCardsOutcome(t, o)
		r.wantOneAttempt(t, o, term)
	}
}

// rollout is a checkout in all languages.
type rollout struct {
	*checkout
	turn        atomic.Int32 // varies the client and the way
	deployed    atomic.Int32 // how many services have an instance of version 2
	sendsFields atomic.Bool  // whether the load has new fields
}

// chargeStep is the position of an order's first charge.
const chargeStep = 2

// orderAt returns an order whose step at the given position goes to a service.
func (r *rollout) orderAt(service string, position int, cards ...string) *order {
	turn, n := int(r.turn.Add(1)), len(r.services)
	o := r.newOrder(checkoutLanguages[turn%n], ways[turn%len(ways)], slices.Index(r.services, service)+n-position, cards...)
	o.early = int(r.deployed.Load()) < n
	return o
}

// expect places an order that must commit, or be refused with the code if that is not empty. On a busy machine, an
// order may run out of time before it gets that far, so it is then replaced by another.
func (r *rollout) expect(t *testing.T, code string, next func() *order) {
	t.Helper()
	const attempts = 3
	for attempt := 1; ; attempt++ {
		o := next()
		switch got := r.place(t, o); {
		case got.Code == code && (code != "" || got.Outcome == committed):
			return
		case got.Code != "" || got.Outcome == committed || attempt == attempts:
			t.Fatalf("%s; want the code %q, or a commit if that is empty", o, code)
		}
		t.Logf("repeating %s", o)
	}
}

// exercise runs every handler and undo of every service twice, so that each of two instances is likely to be called.
func (r *rollout) exercise(t *testing.T, f newFields) {
	t.Helper()
	for _, service := range slices.Repeat(r.services, 2) {
		r.expect(t, "", func() *order { return r.orderAt(service, 0, "flaky").with(f) })
		r.expect(t, "card_declined", func() *order { return r.orderAt(service, 0, "good", "declined flaky").with(f) })
	}
}

// term returns the highest term that a node knows.
func (r *rollout) term(t *testing.T) (term uint64) {
	patiently.Await(t, "the health of every node", func() bool {
		for _, n := range r.cluster.Nodes {
			health, err := n.Health(t.Context())
			if err != nil {
				return false
			}
			term = max(term, health.Shards[0].Term)
		}
		return true
	})
	return term
}

// wantOneAttempt checks that an order's charge was not repeated, unless the leader has changed since the given term.
func (r *rollout) wantOneAttempt(t *testing.T, o *order, term uint64) {
	t.Helper()
	if attempts := r.provider.chargeOf(o).attempts; attempts > 1 && r.term(t) == term {
		t.Errorf("%s reached the provider %d times, although the first attempt could have got its response", o, attempts)
	}
}

// sendFieldsFirst sends each new field to each handler, while no instance knows it.
func (r *rollout) sendFieldsFirst(t *testing.T) {
	for _, service := range r.services {
		for position, code := range []string{"UNKNOWN_FIELD", "UNKNOWN_FIELD", "UNKNOWN_FIELD", ""} { // the last is the message
			for _, f := range []newFields{{discount: true}, {zip: true}} {
				r.expect(t, code, func() *order {
					o := r.orderAt(service, position, "good")
					o.Steps[position].add(f)
					return o
				})
			}
		}
	}
}

// startLoad places random orders until stop is called. The provider's delays keep their rate low.
func (r *rollout) startLoad(t *testing.T) (stop func()) {
	const buyers = 6
	payments := [][]string{
		{"good"}, {"good"}, {"slow"}, {"flaky"}, {"declined late"}, {"declined flaky"}, {"flaky", "declined"}, {"good", "declined late"},
	}
	var (
		stopped atomic.Bool
		buying  sync.WaitGroup
	)
	seeds := newDice(t)
	for range buyers {
		dice := rand.New(rand.NewPCG(seeds.Uint64(), 0))
		buying.Go(func() {
			// Each buyer goes through all payments, so that even a short run has them all.
			for turn := dice.IntN(len(payments)); !stopped.Load() && !t.Failed(); turn++ {
				o := r.orderAt(r.services[dice.IntN(len(r.services))], 0, payments[turn%len(payments)]...)
				if r.sendsFields.Load() {
					for i := range o.Steps {
						o.Steps[i].add(newFields{discount: dice.IntN(3) == 0, zip: dice.IntN(3) == 0})
					}
				}
				r.place(t, o)
			}
		})
	}
	return func() {
		stopped.Store(true)
		buying.Wait()
	}
}

// hold begins an order with a held card, and waits until its charge has reached the provider.
func (r *rollout) hold(t *testing.T, o *order) (wait func() report) {
	t.Helper()
	wait = r.begin(t, o)
	patiently.Await(t, "the charge of order "+o.ID, func() bool { return r.provider.chargeOf(o).attempts > 0 })
	return wait
}

// failOverDuringCharges kills the leader while each service has one charge that will succeed, and one that will not.
func (r *rollout) failOverDuringCharges(t *testing.T) {
	held := map[*order]func() report{}
	for _, service := range r.services {
		for _, card := range []string{"held", "declined held"} {
			o := r.orderAt(service, chargeStep, card).with(bothFields)
			held[o] = r.hold(t, o)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	leader := testkit.Value(r.cluster.AwaitLeader(ctx, 0, nil))(t)
	leader.Kill()
	for o := range held {
		patiently.Await(t, "the new leader's attempt for order "+o.ID, func() bool { return r.provider.chargeOf(o).attempts > 1 })
		r.provider.release(o)
	}
	testkit.NoError(t, leader.Start(ctx))
	for o, wait := range held {
		wait()
		wantCardsOutcome(t, o)
	}
}

// beginSlowCharges begins a charge of 30 s for each client and way. Each service gets three of them, and one that is
// declined as late. They have new fields, so they run on the instances that stay.
func (r *rollout) beginSlowCharges(t *testing.T) (orders []*order) {
	for _, client := range checkoutLanguages {
		for _, way := range ways {
			orders = append(orders, r.newOrder(client, way, len(orders), "very slow"))
		}
	}
	for _, service := range r.services {
		orders = append(orders, r.orderAt(service, chargeStep, "declined very late"))
	}
	for _, o := range orders {
		r.begin(t, o.with(bothFields))
	}
	return orders
}

// terminateDuringCharge sends SIGTERM to an instance of version 1 while it waits for the provider. The instance must
// deliver the provider's response, so that no other instance has to repeat the charge.
func (r *rollout) terminateDuringCharge(t *testing.T, in instance) {
	var (
		o    *order
		wait func() report
		term = r.term(t)
	)
	patiently.Await(t, "a charge at version 1 of "+in.service, func() bool {
		if o != nil {
			r.provider.release(o)
		}
		o = r.orderAt(in.service, chargeStep, "held")
		wait = r.hold(t, o)
		return r.provider.chargeOf(o).version == "1"
	})
	in.Signal(syscall.SIGTERM)
	patiently.Await(t, in.service+" to begin its shutdown", func() bool { return r.isLeaving(t.Context(), in) })
	// The charge goes on for a while, during which an instance that does not wait would exit.
	testkit.Poller{Timeout: time.Second, Interval: patiently.Interval}.Poll(func() bool { return !in.Running() })
	r.provider.release(o)
	wait()
	wantCardsOutcome(t, o)
	r.wantOneAttempt(t, o, term)
	patiently.Await(t, in.service+" to exit", func() bool { return !in.Running() })
}
