package queue

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// reaching is a transport that reaches some services only.
type reaching struct {
	Transport
	prefix string // of their URLs
}

func only(prefix string, t Transport) Transport { return reaching{t, prefix + "/"} }

func (o reaching) Send(a *Attempt, c *rm.Call, e *rm.Endpoint) (rm.Result, bool) {
	if !strings.HasPrefix(e.URL(c), o.prefix) {
		return rm.Result{}, false
	}
	return o.Transport.Send(a, c, e)
}

// Each call uses the first transport that reaches its service.
func TestCallUsesFirstTransportThatReachesTheService(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		naming := func(name string) Transport {
			return answering(func(context.Context, *rm.Call, *rm.Endpoint) rm.Result { return rm.Result{Kind: rm.No, Reason: name} })
		}
		q := newQueue(t, Config{}, only("a", naming("first")), only("a", naming("second")), only("b", naming("third")))
		for url, want := range map[string]string{"a": "first", "b": "third"} {
			if r := ask(t, q, call(rm.Prepare), at(url)); r.Reason != want || r.Undelivered {
				t.Errorf("%s: %+v, want the %s", url, r, want)
			}
		}
		if r := ask(t, q, call(rm.Prepare), at("c")); r.Kind != rm.Indefinite || !r.Undelivered || r.Reason == "" {
			t.Errorf("no transport: %+v", r)
		}
	})
}

// An inconclusive response is followed by a status request with its own timeout, and the
// result depends on both.
func TestStatusCallResolvesAnInconclusiveResponse(t *testing.T) {
	unknown := rm.Result{Kind: rm.Contradicts, Outcome: rm.OutcomeUnknown}
	unclear := rm.Result{Reason: "a page", Unclear: true}
	for _, c := range []struct {
		phase      rm.Phase
		onePhase   bool
		answer     rm.Result
		status     string // "-": the service has none
		want       string
		statusAsks int
	}{
		{rm.Commit, false, unknown, "committed", "done", 1},
		{rm.Commit, false, unknown, "unknown", "contradicts unknown", 1},
		{rm.Commit, false, unknown, "prepared", "indefinite: commit returned unknown; status: prepared", 1},
		{rm.Commit, false, unknown, "-", "contradicts unknown", 0},
		{rm.Commit, false, unclear, "rolled_back", "contradicts rolled_back", 1},
		{rm.Commit, false, unclear, "unknown", "indefinite: a page; status: unknown", 1},
		{rm.Commit, false, unclear, "-", "indefinite: a page", 0},
		{rm.Commit, false, rm.Result{Reason: "lost"}, "committed", "indefinite: lost", 0},
		{rm.Prepare, false, unclear, "prepared", "indefinite: a page", 0},
		{rm.Rollback, false, rm.Result{Kind: rm.Done, Unknown: true}, "committed", "done", 0},
		{rm.Rollback, true, rm.Result{Kind: rm.Done}, "committed", "contradicts committed", 1},
		{rm.Rollback, true, rm.Result{Kind: rm.Done}, "rolled_back", "done", 1},
		{rm.Rollback, true, rm.Result{Kind: rm.Done}, "unknown", "indefinite: rollback returned done; status: unknown", 1},
		{rm.Rollback, true, rm.Result{Kind: rm.Done}, "-", "done", 0},
		{rm.Rollback, true, rm.Result{Kind: rm.Done, Unknown: true}, "-", "contradicts unknown", 0},
	} {
		t.Run(fmt.Sprintf("%s/%s/%s/%s", c.phase, c.answer.Kind, c.status, c.want), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				e, asks := at("x"), 0
				e.PrepareTimeout, e.FinishTimeout = time.Second, time.Second
				if c.status == "-" {
					e.StatusURL = ""
				}
				asked := ofBranch(2, c.phase)
				asked.OnePhase = c.onePhase
				q := newQueue(t, Config{}, answering(func(_ context.Context, is *rm.Call, _ *rm.Endpoint) rm.Result {
					time.Sleep(time.Second - 1) // twice that is too much for one request
					if is.Phase != rm.Status {
						return c.answer
					}
					if asks++; is.Txn != asked.Txn || is.Branch != 2 {
						t.Errorf("status request for the wrong branch: %+v", is)
					}
					outcome, known := rm.ParseOutcome(c.status)
					if !known {
						t.Error("status request to a service without a status endpoint")
					}
					return rm.Result{Kind: rm.Known, Outcome: outcome}
				}))
				r := ask(t, q, asked, e)
				got := r.Kind.String()
				if r.Kind == rm.Contradicts {
					got += " " + r.Outcome.String()
				}
				if r.Kind == rm.Indefinite {
					got += ": " + r.Reason
				}
				if took := time.Duration(1+asks) * (time.Second - 1); got != c.want || asks != c.statusAsks || r.Took != took {
					t.Errorf("%s after %d status requests and %v, want %s after %d and %v", got, asks, r.Took, c.want, c.statusAsks, took)
				}
			})
		})
	}
}

// An attempt ends at its timeout. Abandoning it can shorten the deadline but never extends it.
func TestAttemptEndsNoLaterThanItsTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		begun := time.Now()
		var a Attempt
		wait := func(timeout time.Duration, meanwhile func()) time.Duration {
			ctx, cancel := a.begin(timeout).Context(t.Context())
			defer cancel()
			meanwhile()
			<-ctx.Done()
			return time.Since(begun)
		}
		if d := wait(time.Minute, func() {}); d != time.Minute || a.AbandonReason() != "" {
			t.Errorf("it ended after %v, %q", d, a.AbandonReason())
		}
		if d := wait(time.Minute, func() { a.abandon("first"); a.abandon("second") }); d != time.Minute+overtakenGrace || a.AbandonReason() != "first" {
			t.Errorf("the abandoned attempt ended after %v, %q", d, a.AbandonReason())
		}
		if d := wait(time.Minute, func() {}); d != time.Minute+overtakenGrace || a.Timeout() != time.Minute {
			t.Errorf("the request after that ended after %v", d)
		}
	})
}
