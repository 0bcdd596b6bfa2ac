//go:build integration

package overload

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// provider is a workload of sagas at a service that responds with 429.
type provider struct {
	about            string
	shards           uint32
	work, retryAfter time.Duration
	newLimit         func() rateLimit
	// customers has the arrivals of each customer's sagas.
	customers [][]phase
	timeout   time.Duration
}

func drawProvider(seed uint64) *provider {
	dice := rand.New(rand.NewPCG(seed, 429))
	rate := pick(dice, 2.0, 8, 20)
	p := &provider{
		shards: pick[uint32](dice, 1, 1, 3), work: pick(dice, 10*ms, 50*ms, 500*ms), retryAfter: pick(dice, 0, time.Second),
		customers: [][]phase{{{30, rate}}}, timeout: pick(dice, 10*time.Second, 10*time.Second, 30*time.Second),
	}
	switch seed % 4 {
	case 0:
		share := pick(dice, 0.2, 0.5, 0.6, 0.6)
		p.about = fmt.Sprint("a random share of ", share)
		p.newLimit = func() rateLimit { return atRandom(share, seed) }
	case 1:
		quota := pick(dice, 0, 2, 2, 5)
		p.newLimit = func() rateLimit { return forEachCustomer(func() rateLimit { return fixedWindow(quota, time.Second) }) }
		p.about = fmt.Sprint(quota, " a second for each customer")
		for range pick(dice, 1, 2, 4) {
			start, size := 20*dice.Float64(), pick(dice, 12.0, 60, 200)
			p.customers = append(p.customers, []phase{{start, 0}, {0.2, size / 0.2}})
		}
		if dice.IntN(2) == 0 { // with this customer, up to 60% of the new calls get a 429 throughout
			p.customers = append(p.customers, []phase{{30, 1.5 * rate}})
		}
	case 2:
		quota, size := rate*pick(dice, 1.2, 2), pick(dice, 2, rate)
		p.about = fmt.Sprintf("a shared quota of %.1f a second, %.0f at once", quota, size)
		p.newLimit = func() rateLimit { return bucket(quota, size) }
		spike, excess := pick(dice, 0.2, 2, 5), quota*pick(dice, 0.1, 0.3, 0.6, 2)*p.timeout.Seconds()
		p.customers[0] = []phase{{5, rate}, {spike, rate + excess/spike}, {20, rate}}
	default:
		length := pick(dice, 2*time.Second, 5*time.Second, 12*time.Second)
		cycle := length + pick(dice, 3*time.Second, 10*time.Second)
		p.about = fmt.Sprint("a spell of ", length, " every ", cycle)
		p.newLimit = func() rateLimit { return spells(length, cycle) }
	}
	return p
}

// run returns the results of each customer.
func (p *provider) run(t *testing.T, start worldMaker) (loads []*load) {
	bubble.Test(t, func(t *testing.T) {
		w := start(t, p.shards)
		w.register("cards", &service{work: p.work, finish: p.work, limit: p.newLimit(), retryAfter: p.retryAfter})
		for customer, phases := range p.customers {
			loads = append(loads, w.offer(submitsWithin(p.timeout, calls(customer, "charge")), phases...))
		}
		for _, l := range loads {
			l.Wait()
		}
	})
	return loads
}

// Which sagas of a customer get through a limit is a matter of luck, so the comparison counts them.
func TestWorkThatAPlainQueueGetsPast429sIsNotLost(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+cmp.Or(*seeds, 30); seed++ {
		p := drawProvider(seed)
		plain, controlled := p.run(t, newPlainWorld), p.run(t, newWorld)
		for customer := range p.customers {
			if got, want := controlled[customer].commits(), plain[customer].commitsWithin(inTime*p.timeout.Seconds()); got < want {
				t.Errorf("%s: %d sagas of customer %d commit, but %d finish in time in a plain queue; %v\n"+
					"repeat: scripts/go.sh test -tags integration ./internal/test/sim/overload -run Past429s -seeds=1 -seed=%d",
					p.about, got, customer, want, controlled[customer], seed)
			}
		}
	}
}

// An ordinary customer must not notice the 429s of others, whatever a plain queue would do.
func TestLimitedCustomersDoNotDelayOthers(t *testing.T) {
	jobAt := func(start, size float64) []phase { return []phase{{start, 0}, {0.2, size / 0.2}} }
	for _, c := range []struct {
		name    string
		quota   int
		others  float64
		limited [][]phase
	}{
		{"a job", 2, 8, [][]phase{jobAt(3, 60)}},
		{"further jobs", 2, 8, [][]phase{jobAt(3, 60), jobAt(6, 60), jobAt(9, 200), jobAt(15, 60)}},
		{"jobs beside few others", 5, 1, [][]phase{jobAt(3, 200), jobAt(8, 200)}},
		{"a blocked customer's burst", 0, 5, [][]phase{{{2, 20}}}},
		{"a blocked customer sends most new calls", 0, 5, [][]phase{{{25, 15}}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &provider{shards: 1, work: 50 * ms, retryAfter: time.Second, timeout: 10 * time.Second}
			p.customers = append([][]phase{{{25, c.others}}}, c.limited...)
			p.newLimit = func() rateLimit {
				return forEachCustomer(func() rateLimit { return fixedWindow(c.quota, time.Second) })
			}
			loads := p.run(t, newWorld)
			if len(loads[1].failures(0)) == 0 {
				t.Error("the first limited customer has not exceeded the limit")
			}
			if others := loads[0]; len(others.failures(0)) > 0 || others.slowest(0) > 0.5 {
				t.Errorf("latency up to %.1f s; %v", others.slowest(0), others)
			}
		})
	}
}

// Alone, one customer's flood looks like that of a shared quota, and turns the throttle on. Its sagas then keep getting 429s for a long time.
func TestOthersCommitAfterOneCustomersFlood(t *testing.T) {
	const recovered = 16 // ten seconds after the flood
	for _, timeout := range []time.Duration{10 * time.Second, time.Minute} {
		p := &provider{shards: 1, work: 50 * ms, retryAfter: time.Second, timeout: timeout}
		p.customers = [][]phase{{{6, 0}, {30, 8}}, {{6, 60}}}
		p.newLimit = func() rateLimit { return forEachCustomer(func() rateLimit { return bucket(5, 5) }) }
		if others := p.run(t, newWorld)[0]; len(others.failures(recovered)) > 0 || others.slowest(recovered) > 5 {
			t.Errorf("with timeouts of %v: latency up to %.1f s; %v", timeout, others.slowest(recovered), others)
		}
	}
}

func TestRateLimitedProviderCommitsItsQuota(t *testing.T) {
	for _, c := range []struct {
		perSecond, size float64
		retryAfter      time.Duration
		floodSeconds    float64
		rejections      int // for each timeout, at least
	}{
		// The turns of aborted sagas make a few more sagas time out: there are 4.7 or 7.5 rejections for each.
		{5, 5, time.Second, 40, 4},
		{50, 50, time.Second, 40, 5},
		{20, 20, 0, 40, 5},
		// With this small bucket, timeouts come in clusters that depend on the order in which goroutines run. Only a long
		// flood gives a stable ratio of rejections to timeouts. The short floods check that rejection begins promptly.
		{5, 2, time.Second, 400, 5},
	} {
		t.Run(fmt.Sprint(c.perSecond, " a second, ", c.size, " at once"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				cards := w.register("cards", &service{work: 50 * ms, finish: 50 * ms, limit: bucket(c.perSecond, c.size), retryAfter: c.retryAfter})
				l := w.offer(submits(saga("cards")), phase{c.floodSeconds, 3 * c.perSecond}, phase{20, c.perSecond / 4})
				share := l.rate(15, 40) / c.perSecond
				cards.change(func() {
					t.Logf("%.2f of the quota commits; %d of %d calls got a 429; %v", share, cards.throttled, cards.limited, l)
					// New calls are limited only while fewer than a third succeed, so about two thirds of all calls get a 429.
					if share < 0.85 || l.lastFailure() > c.floodSeconds+10 || 4*cards.throttled > 3*cards.limited {
						t.Errorf("the last failure was sent at %.0f s", l.lastFailure())
					}
					cards.limit = nil
				})
				if excess := l.failures(20); excess[overloaded] < c.rejections*excess["TIMEOUT"] {
					t.Errorf("the excess is not rejected: %v", excess)
				}
				if burst := w.offer(submits(saga("cards")), phase{0.05, 1800}); burst.slowest(0) > 0.5 {
					t.Errorf("without the quota, a burst takes %.1f s", burst.slowest(0))
				}
			})
		})
	}
}

// A saga that is left half done wastes the quota twice: for its first call, and for that call's undo.
func TestSagasWithTwoCallsShareAFloodedQuota(t *testing.T) {
	const quota = 20
	for _, actions := range [][]string{{"charge", "charge"}, {"book", "charge"}} {
		bubble.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.register("cards", &service{work: 43 * ms, finish: 43 * ms, limit: bucket(quota, quota)})
			l := w.offer(submits(calls(0, actions...)), phase{60, 3 * quota / 2})
			if share := 2 * l.rate(15, 60) / quota; share < 0.8 {
				t.Errorf("%s: %.2f of the quota commits; %v", actions, share, l)
			}
		})
	}
}

func TestLaterStepsDoNotWaitBehindALimitedCustomers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		limit := forEachCustomer(func() rateLimit { return bucket(2, 2) })
		w.register("cards", &service{work: 20 * ms, limit: limit, retryAfter: time.Second})
		w.offer(submits(func(n int) []wire.Operation { // only the second step is limited
			return append(calls(0, "book")(n), calls(1, "charge")(n)...)
		}), phase{3, 0}, phase{2.5, 100})
		if others := w.offer(submits(calls(0, "book", "charge")), phase{25, 8}); len(others.failures(0)) > 0 {
			t.Error(others)
		}
	})
}

func TestCallsResumeSoonAfterASpellOf429s(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", &service{work: 50 * ms, limit: bucket(0, 0), retryAfter: time.Second})
		l := w.offer(submits(saga("cards")), phase{15, 10})
		time.Sleep(5900 * ms)
		cards.change(func() { cards.limit = nil })
		if len(l.failures(0)) > 0 || l.slowest(0) > 7.1 {
			t.Errorf("latency up to %.1f s; %v", l.slowest(0), l)
		}
	})
}

// Ordinary customers send a tenth of the new calls, which is too few for the throttle to notice them.
func TestWithoutInferredLimitsAFloodingCustomerStopsNoOthers(t *testing.T) {
	p := &provider{shards: 1, work: 50 * ms, retryAfter: time.Second, timeout: 10 * time.Second}
	p.customers = [][]phase{{{5, 0}, {25, 2}}, {{30, 18}}}
	p.newLimit = func() rateLimit { return forEachCustomer(func() rateLimit { return bucket(5, 5) }) }
	if others := p.run(t, newWorld)[0]; len(others.failures(0)) == 0 {
		t.Error("the throttle does no harm here, so the workload does not test the switch")
	}
	if others := p.run(t, newWorldWithoutInferredLimits)[0]; len(others.failures(0)) > 0 || others.slowest(0) > 0.1 {
		t.Errorf("latency up to %.1f s; %v", others.slowest(0), others)
	}
}
