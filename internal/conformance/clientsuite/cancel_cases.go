package clientsuite

import (
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
)

const cancelFeature = "cancel"

// patient gives a request timeouts that outlast its case, so that they cannot do the client's work.
func patient(r *request) *request {
	ms := (10 * time.Minute).Milliseconds()
	r.TimeoutMs, r.IdleTimeoutMs, r.DeadlineMs = ms, ms, ms
	return r
}

// cancelPoint is the request during which a call is canceled.
type cancelPoint struct {
	name, kind string
	nth        int
}

// cancelCases cancel a call at each of its steps, and repeat it with the same idempotency key.
func cancelCases() []clientCase {
	needs := []string{"run", keysFeature, cancelFeature}
	ownNeeds := slices.Concat(needs, []string{"own"})
	cases := []clientCase{
		{
			name:  "own: a call that is canceled in a statement can be repeated",
			doc:   cancelDoc,
			needs: slices.Concat(ownNeeds, []string{stopFeature}),
			run: func(s *scene) {
				s.repeatCanceled(cancelInStatement)
			},
		},
	}
	points := []cancelPoint{
		{"begin", beginRequest, 1}, {"first step", stepRequest, 1}, {"second step", stepRequest, 2}, {"commit", commitRequest, 1},
	}
	for _, point := range points {
		for _, lost := range []string{"request", "response"} {
			name := fmt.Sprintf("a call that is canceled at its %s's %s can be repeated", point.name, lost)
			play := func(call func(*scene) *request) func(*scene) {
				return func(s *scene) {
					s.repeatCanceled(func(s *scene) *request { return s.cancelAt(point, lost == "response", call(s)) })
				}
			}
			cases = append(cases,
				clientCase{name: "run: " + name, doc: cancelDoc, needs: needs, run: play(func(s *scene) *request {
					return run(step{Now: s.op(bank)}, step{Defer: s.op(shop)})
				})},
				clientCase{name: "own: " + name, doc: cancelDoc, needs: ownNeeds, run: play(func(s *scene) *request {
					return s.own("add", step{Defer: s.op(bank)})
				})})
		}
	}
	return cases
}

// repeatCanceled checks that a canceled call has ended its transaction, and that its work then commits once.
// cancel makes the call, and returns the request that repeats it.
func (s *scene) repeatCanceled(cancel func(*scene) *request) {
	ends := func() bool {
		attempt := newScene(s.T, s.world)
		defer attempt.close()
		r := cancel(attempt)
		attempt.deliverDelayed()
		id := attempt.transactions()[0]
		if !conformance.Poll(2*time.Second, func() bool { return attempt.get(id).State != "active" }) {
			attempt.settle()
			return false
		}
		attempt.play(r, committed, replayed)
		return true
	}
	for range 3 { // on a busy machine, the client's brief cleanup may end before its request is sent
		if ends() {
			return
		}
	}
	s.Fatalf("the canceled call has left its transaction active, so a retry would wait for the idle timeout")
}

// cancelAt cancels r while it waits for a response. Unless it is forwarded, that request arrives late, or, if it is
// the commit, never.
func (s *scene) cancelAt(point cancelPoint, forwarded bool, r *request) *request {
	var reached atomic.Bool
	s.inject(func(x *exchange) *reply {
		switch {
		case x.kind != point.kind || x.nth != point.nth:
			return x.forward()
		case forwarded:
			x.forward()
		case x.kind != commitRequest:
			x.delay()
		}
		reached.Store(true)
		return x.hang()
	})
	responses := s.send(keyed(patient(r)))
	if !conformance.Poll(s.world.timeout, reached.Load) {
		s.Fatalf("the call did not send its %s", point.name)
	}
	s.cancel(r, responses)
	return r
}

func cancelInStatement(s *scene) *request {
	slow := s.slowStatement()
	r := keyed(patient(s.own("add", slow)))
	responses := s.send(r)
	s.awaitStatement(slow)
	s.cancel(r, responses)
	r.Run = r.Run[:1]
	return r
}

// cancel cancels a running call, and waits for it to return.
func (s *scene) cancel(r *request, responses <-chan []byte) {
	s.Logf("to the program: cancel %d", r.N)
	s.world.program.write(fmt.Appendf(nil, "{\"cancel\":%d}\n", r.N))
	s.await(responses, thrown, rejected, unknown, aborted, committed)
}

func (s *scene) rollback(id string) {
	s.direct(http.MethodPost, "/v1/transactions/"+id+"/rollback", "{}")
}
