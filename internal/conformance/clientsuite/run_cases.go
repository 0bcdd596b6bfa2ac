package clientsuite

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/text/input"
)

var runs = []string{"run"}

var heartbeatCase = clientCase{name: "run: heartbeats outlast the idle timeout", doc: runDoc, needs: runs, run: func(s *scene) {
	// On a busy machine, heartbeats may be late. The case is then repeated with more time.
	for _, idle := range []time.Duration{1500 * time.Millisecond, 6 * time.Second} {
		s.markers = nil
		r := run(step{Defer: s.op(bank)}, step{SleepMs: 2 * idle.Milliseconds()}, step{Defer: s.op(shop)})
		r.IdleTimeoutMs = idle.Milliseconds()
		if s.play(r, committed, aborted).Outcome == committed {
			if begin := s.requests(beginRequest)[0]; member(begin.body, "idle_timeout") == "" {
				s.Fatalf("the begin request has no idle_timeout")
			}
			return
		}
	}
	s.Fatalf("the transaction aborted during a pause of its function, after %d heartbeats", len(s.requests(heartbeatRequest)))
}}

// runCases are about interactive transactions.
var runCases = []clientCase{
	{name: "run: every kind of step commits", doc: requestsDoc, needs: runs, run: (*scene).playEveryStep},
	{name: "run: one step locks keys at several services", doc: runDoc, needs: runs, run: func(s *scene) {
		locks := []lock{{Service: bank, Key: newMarker(), Mode: "shared"}, {Service: shop, Key: newMarker(), Mode: "exclusive"}}
		s.play(run(step{Lock: locks}, step{Defer: s.op(bank)}), committed)
		steps := s.requests(locksRequest)
		if len(steps) == 0 || !strings.Contains(steps[0].body, locks[0].Key) || !strings.Contains(steps[0].body, locks[1].Key) {
			s.Fatalf("the first lock step does not have both keys")
		}
	}},
	{name: "run: a failing function is rolled back", doc: runDoc, needs: runs, run: func(s *scene) {
		s.rollsBack(run(step{Now: s.op(bank)}, step{Act: s.action("book")}, step{AfterCommit: s.action("mail")}, step{Throw: "out of stock"}))
	}},
	{name: "run: a caught abort is still an abort", doc: runDoc, needs: runs, run: func(s *scene) {
		got := s.play(run(step{Defer: s.op(bank)}, step{Now: s.scripted(s.op(shop), script{refuse: true}), Catch: true}), aborted)
		equal(s, "the reason", got.Reason, "EXECUTE_REFUSED")
		equal(s, "tries", got.Tries, 1)
	}},
	{name: "run: the function may continue after a rejected step", doc: runDoc, needs: runs, run: func(s *scene) {
		s.play(run(step{Defer: opOf("unregistered", newMarker()), Catch: true}, step{Defer: s.op(bank)}, step{Defer: s.op(shop)}), committed)
	}},
	{name: "run: a step with an unknown outcome is not committed", doc: runDoc, needs: runs, run: func(s *scene) {
		doubtful := s.op(shop)
		var attempts atomic.Int32
		s.inject(func(x *exchange) *reply {
			switch {
			case !strings.Contains(x.body, doubtful.Payload.Marker):
				return x.forward()
			case attempts.Add(1) == 1:
				return x.loseResponse()
			}
			return unauthenticated(x)
		})
		s.play(run(step{Defer: s.op(bank)}, step{Defer: doubtful, Catch: true}), thrown, aborted, rejected, unknown)
		equal(s, "the number of commit requests", len(s.requests(commitRequest)), 0)
	}},
	{name: "run: STEP_PENDING is retried", doc: retriesDoc, needs: runs, run: func(s *scene) {
		s.inject(once(commitRequest, func(x *exchange) *reply { return x.reject(http.StatusConflict, "STEP_PENDING") }))
		s.play(run(step{Defer: s.op(bank)}, step{Defer: s.op(shop)}), committed)
	}},
	{name: "run: a conflict is retried with retry_of", doc: runDoc, needs: runs, run: func(s *scene) {
		got := s.play(run(step{Now: s.op(bank)}, step{Defer: s.scripted(s.op(shop), script{conflicts: 2})}), committed)
		equal(s, "tries", got.Tries, 3)
		ids := s.transactions()
		for _, x := range s.requests(beginRequest) {
			if i := slices.Index(ids, x.id); i > 0 {
				if of := member(x.body, "retry_of"); !slices.Contains(ids[:i], of) {
					s.Fatalf("retry_of is %q; want the id of an earlier try", of)
				}
				equal(s, "the shard digits of a retry's id", x.id[15:18], ids[0][15:18])
			}
		}
	}},
	{name: "run: the number of tries is limited", doc: runDoc, needs: runs, run: func(s *scene) {
		r := run(step{Defer: s.op(bank)}, step{Defer: s.scripted(s.op(shop), script{conflicts: 3})})
		r.Tries = 2
		equal(s, "tries", s.play(r, aborted).Tries, 2)
	}},
	{name: "run: a retry follows the advice, not the reason", doc: runDoc, needs: runs, run: func(s *scene) {
		s.inject(func(x *exchange) *reply {
			r := x.forward()
			if r != nil {
				r.body = strings.ReplaceAll(r.body, "VOTED_NO", "ADDED_LATER")
			}
			return r
		})
		equal(s, "tries", s.play(run(step{Defer: s.op(bank)}, step{Defer: s.scripted(s.op(shop), script{conflicts: 1})}), committed).Tries, 2)
	}},
	{name: "run: a wounded transaction is retried", doc: runDoc, needs: runs, run: func(s *scene) {
		older, held := s.begin(), s.op(bank)
		s.inject(once(locksRequest, func(x *exchange) *reply {
			s.direct(http.MethodPost, "/v1/transactions/"+older+"/locks",
				fmt.Sprintf(`{"step":1,"locks":[{"service":%q,"key":%q}]}`, bank, held.Payload.Marker))
			s.direct(http.MethodPost, "/v1/transactions/"+older+"/rollback", "{}")
			return x.forward()
		}))
		got := s.play(run(step{Now: held}, lockStep(), step{Defer: s.op(shop)}), committed)
		equal(s, "tries", got.Tries, 2)
	}},
	{name: "run: a retry waits for the undos", doc: runDoc, needs: runs, run: func(s *scene) {
		book := s.action("book")
		var repeated atomic.Bool
		s.scripted(book, script{before: func(_ context.Context, phase string) {
			if phase == "undo" {
				// Hold the undo until the client has either repeated the action or shown, by polling, that it waits.
				conformance.Poll(s.world.timeout/4, func() bool { return repeated.Load() || len(s.requests(getRequest)) >= 3 })
			}
			s.world.services.with(book.Payload.Marker, func(l *ledger) {
				if phase == "do" && l.effects > 0 {
					s.Errorf("the retry repeated an action that was not undone yet")
					repeated.Store(true)
				}
			})
		}})
		equal(s, "tries", s.play(run(step{Act: book}, step{Defer: s.scripted(s.op(shop), script{conflicts: 1})}), committed).Tries, 2)
	}},
	{name: "run: the wait for completion is brief", doc: runDoc, needs: runs, run: func(s *scene) {
		released := make(chan struct{})
		release := sync.OnceFunc(func() { close(released) })
		defer release()
		began := time.Now()
		got := s.ask(run(step{Defer: s.op(bank)}, step{Defer: s.scripted(s.op(shop), script{before: hold("commit", released)})}), committed)
		if time.Since(began) >= s.world.timeout {
			s.Fatalf("the client waited for a silent service until its deadline")
		}
		release()
		s.judge(got)
		for _, x := range s.requests(commitRequest) {
			// A client whose clock is a little behind may ask for the rest of the second.
			if wait, err := input.Duration(x.req.Header.Get("Assent-Timeout")); asksForCompletion(x) && (err != nil || wait > time.Second/2) {
				s.Fatalf("the client waited again after the coordinator had waited for a second")
			}
		}
	}},
	{name: "run: an early response to the commit is followed by a wait", doc: runDoc, needs: runs, run: func(s *scene) {
		released := make(chan struct{})
		release := sync.OnceFunc(func() { close(released) })
		defer release()
		s.inject(func(x *exchange) *reply {
			if x.kind != commitRequest {
				return x.forward()
			}
			if asksForCompletion(x) {
				release()
				return x.forward()
			}
			early := *x
			early.body = `{"wait":"decided"}` // a leader that steps down responds in this way
			// With a decision in the future, even a slow machine has not used up its second.
			return early.forward().edit(func(t map[string]any) { t["decided_at"] = time.Now().Add(time.Minute).UTC() })
		})
		got := s.ask(run(step{Defer: s.op(bank)}, step{Defer: s.scripted(s.op(shop), script{before: hold("commit", released)})}), committed)
		release()
		s.judge(got)
		if !slices.ContainsFunc(s.requests(commitRequest), asksForCompletion) {
			s.Fatalf(`no commit request has "wait":"completed", so the caller might not see its own writes`)
		}
	}},
}

func asksForCompletion(x *exchange) bool { return member(x.body, "wait") == "completed" }

func lockStep() step { return step{Lock: []lock{{Service: shop, Key: newMarker(), Mode: "shared"}}} }

// playEveryStep commits a function that takes each kind of step, and checks its results.
func (s *scene) playEveryStep() {
	now, book := s.op(bank), s.action("book")
	r := run(step{Now: now}, step{Act: book}, lockStep(), step{Defer: s.op(shop)}, step{AfterCommit: s.action("mail")})
	got := s.play(r, committed)
	equal(s, "tries", got.Tries, 1)
	equal(s, "the number of results", len(got.Results), len(r.Run))
	for i, op := range []*operation{now, book} {
		if want := fmt.Appendf(nil, `{"marker":%q}`, op.Payload.Marker); !conformance.SameJSON(got.Results[i], want) {
			s.Fatalf("result %d is %s; want %s", i, got.Results[i], want)
		}
	}
	if len(s.requests(locksRequest)) == 0 {
		s.Fatalf("the lock step was not sent")
	}
}

// rollsBack checks that the client has rolled back a function that fails, by the time it reports the error.
func (s *scene) rollsBack(r *request) {
	got := s.ask(r, thrown)
	equal(s, "tries", got.Tries, 1)
	for _, id := range s.transactions() {
		equal(s, "the reason for the abort", s.get(id).Abort.Reason, "CLIENT_ROLLBACK")
	}
	s.judge(got)
}
