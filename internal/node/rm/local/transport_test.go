package local

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/participant"
)

const host = "127.0.0.1:7201"

// served is a queue that reaches one participant, in this process, and nothing else.
func served(t *testing.T, r participant.Resource) (*Transport, *queue.Queue, rm.Endpoint) {
	t.Helper()
	here := NewTransport()
	here.Serve(host, New("bank", r, slog.New(slog.DiscardHandler)))
	q := queue.New(queue.Config{}, here)
	t.Cleanup(q.Close)
	const base = "http://" + host + "/assent/"
	return here, q, rm.Endpoint{
		PrepareURL: base + "prepare", CommitURL: base + "commit", RollbackURL: base + "rollback", StatusURL: base + "status", ExecuteURL: base + "execute",
		MaxInFlight: 4, PrepareTimeout: time.Minute, FinishTimeout: time.Minute,
	}
}

func asked(q *queue.Queue, e rm.Endpoint, phase rm.Phase) rm.Result {
	answer := make(chan rm.Result)
	q.Call(&rm.Call{
		Phase: phase, Request: dispatch.Request{Service: "bank", Operations: [][]byte{[]byte("1"), []byte("2")}},
	}, e, func(r rm.Result) { answer <- r })
	return <-answer
}

// panicking is a resource that panics on a status request.
type panicking struct{ fake }

func (*panicking) Status(context.Context, *participant.Call) (participant.Outcome, error) {
	panic("not asked for")
}

// Responses are validated by the same rules as over HTTP.
func TestResponsesAreValidated(t *testing.T) {
	voting := func(vote, reason string, results ...json.RawMessage) participant.Resource {
		return &fake{vote: participant.Vote{Vote: vote, Reason: reason, Results: results}}
	}
	ending := func(o participant.Outcome) participant.Resource { return &fake{outcome: o} }
	executing := func(x participant.Execution) participant.Resource { return &executor{execution: x} }
	one, long := json.RawMessage("1"), json.RawMessage(strings.Repeat("1", rm.MaxResponseBytes))
	for _, c := range []struct {
		name  string
		phase rm.Phase
		r     participant.Resource
		want  rm.Result // Reason is matched as a substring
	}{
		{"yes", rm.Prepare, voting("yes", "", one), rm.Result{Kind: rm.Yes, Results: [][]byte{one}}},
		{"no", rm.Prepare, voting("no", "why\n"), rm.Result{Kind: rm.No, Reason: "why."}},
		{"conflict", rm.Prepare, &fake{vote: participant.Vote{Vote: "no", Retryable: true}}, rm.Result{Kind: rm.No, Retryable: true}},
		{"read only without the capability", rm.Prepare, voting("read_only", ""), rm.Result{Kind: rm.No, Reason: "protocol"}},
		{"nonsense", rm.Prepare, voting("maybe", ""), rm.Result{Reason: "unknown vote"}},
		{"too many results", rm.Prepare, voting("yes", "", make([]json.RawMessage, rm.MaxResults+1)...), rm.Result{Reason: "limit of 65536"}},
		{"too long results", rm.Prepare, voting("yes", "", long, one), rm.Result{Reason: "limit of 1048576"}},
		{"committed", rm.Commit, ending("committed"), rm.Result{Kind: rm.Done}},
		{"commit contradicted", rm.Commit, ending("rolled_back"), rm.Result{Kind: rm.Contradicts, Outcome: rm.OutcomeRolledBack}},
		{"commit of an unknown branch, confirmed by status", rm.Commit, ending("unknown"), rm.Result{Kind: rm.Contradicts}},
		{"still prepared", rm.Rollback, ending("prepared"), rm.Result{Reason: "still prepared"}},
		{"rollback of an unknown branch", rm.Rollback, ending("unknown"), rm.Result{Kind: rm.Done}},
		{"rollback fails", rm.Rollback, &fake{outcome: "rolled_back", err: errors.New("lost")}, rm.Result{Reason: "internal error"}},
		{"status", rm.Status, ending("prepared"), rm.Result{Kind: rm.Known, Outcome: rm.OutcomePrepared}},
		{"executed", rm.Execute, executing(participant.Execution{Executed: true, Results: []json.RawMessage{one, nil}}), rm.Result{Kind: rm.Executed, Results: [][]byte{one, []byte("null")}}},
		{"refused", rm.Execute, executing(participant.Execution{Reason: "GONE", Results: []json.RawMessage{one}}), rm.Result{Kind: rm.Refused, Reason: "GONE"}},
		{"executed in part", rm.Execute, executing(participant.Execution{Executed: true, Results: []json.RawMessage{one}}), rm.Result{Reason: "1 results for 2"}},
		{"executed with oversized results", rm.Execute, executing(participant.Execution{Executed: true, Results: []json.RawMessage{long, one}}), rm.Result{Reason: "limit of 1048576"}},
		{"a panic", rm.Status, &panicking{}, rm.Result{Reason: "panicked"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, q, e := served(t, c.r)
			r := asked(q, e, c.phase)
			if r.Kind != c.want.Kind || r.Outcome != c.want.Outcome || !strings.Contains(r.Reason, c.want.Reason) || len(r.Results) != len(c.want.Results) || r.Undelivered || r.Retryable != c.want.Retryable {
				t.Errorf("%.300v, want %+v", r, c.want)
			}
		})
	}
}

// A service is called in process as long as its URLs name a host served here.
func TestOnlyServedHostsAreLocal(t *testing.T) {
	here, q, e := served(t, &fake{outcome: participant.OutcomeCommitted})
	if r := asked(q, e, rm.Commit); r.Kind != rm.Done {
		t.Fatalf("result = %+v, want Done", r)
	}
	elsewhere := e
	elsewhere.CommitURL = "http://127.0.0.1:7202/assent/commit" // another node's agent
	if r := asked(q, elsewhere, rm.Commit); !r.Undelivered {
		t.Errorf("registered elsewhere: %+v", r)
	}
	here.Serve(host, nil)
	if r := asked(q, e, rm.Commit); !r.Undelivered {
		t.Errorf("after it ended: %+v", r)
	}
}

// stuck is a resource whose prepares end with their contexts.
type stuck struct{ fake }

func (*stuck) Prepare(ctx context.Context, _ *participant.Call) (participant.Vote, error) {
	<-ctx.Done()
	return participant.Vote{}, ctx.Err()
}

// Stuck calls end at their timeout, or when the coordinator shuts down.
func TestStuckCallsEndAtTimeoutOrShutdown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, q, e := served(t, &stuck{})
		if r := asked(q, e, rm.Prepare); r.Kind != rm.Indefinite || r.Undelivered || !r.TimedOut || r.Cause != failure.Slow || r.Took != time.Minute {
			t.Errorf("result = %+v, want a timeout after a minute", r)
		}
		answer := make(chan rm.Result, 1)
		q.Call(&rm.Call{Phase: rm.Prepare, Request: dispatch.Request{Service: "bank"}}, e, func(r rm.Result) { answer <- r })
		synctest.Wait()
		q.Close()
		if r := <-answer; r.Kind != rm.Indefinite || r.Undelivered || r.TimedOut || r.Took != 0 {
			t.Errorf("result = %+v, want an immediate Indefinite", r)
		}
	})
}

// Actions that a local resource does not implement go over HTTP, even at the same address.
func TestActionsGoOverHTTP(t *testing.T) {
	here, _, e := served(t, &fake{})
	e.Actions = map[string]rm.Action{"book": {DoURL: "http://" + host + "/book", UndoURL: "http://" + host + "/cancel"}}
	for _, phase := range []rm.Phase{rm.Do, rm.Undo} {
		if r, handled := here.Send(&queue.Attempt{}, &rm.Call{
			Phase: phase, Request: dispatch.Request{Service: "bank", Action: "book"},
		}, &e); handled {
			t.Errorf("%s: %+v", phase, r)
		}
	}
}

// prepared is a resource with that many prepared branches of one transaction.
type prepared struct {
	fake
	branches uint32
}

func (p *prepared) InDoubt(_ context.Context, _ string, after uint32, limit int) (list []participant.InDoubt, _ error) {
	for b := after + 1; b <= p.branches && len(list) < limit; b++ {
		list = append(list, participant.InDoubt{Transaction: txnid.Floor(7).String(), Branch: b, Cluster: "c1"})
	}
	return list, nil
}

func TestPreparedBranchesAreListedByPage(t *testing.T) {
	_, q, e := served(t, &prepared{branches: rm.MaxListed + 1})
	e.InDoubtURL = "http://" + host + "/assent/in-doubt"
	page := func(after string) *rm.Listing {
		done := make(chan rm.Result)
		q.Call(&rm.Call{Phase: rm.List, After: after, Request: dispatch.Request{Service: "bank"}}, e, func(r rm.Result) { done <- r })
		r := <-done
		if r.Kind != rm.Known {
			t.Fatalf("result = %+v, want Known", r)
		}
		return r.Listing
	}
	first := page("")
	last := page(first.Next)
	if len(first.Branches) != rm.MaxListed || last.Next != "" || len(last.Branches) != 1 ||
		last.Branches[0] != (rm.Prepared{Txn: txnid.Floor(7), Branch: rm.MaxListed + 1, Cluster: "c1"}) {
		t.Errorf("%d branches, then %+v", len(first.Branches), last)
	}
}
