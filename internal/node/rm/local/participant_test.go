package local

import (
	"context"
	"database/sql/driver"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/participant"
)

// fake records its last call and returns scripted responses.
type fake struct {
	participant.Resource
	got     *participant.Call
	vote    participant.Vote
	outcome participant.Outcome
	err     error
}

func (f *fake) Prepare(_ context.Context, c *participant.Call) (participant.Vote, error) {
	f.got = c
	return f.vote, f.err
}

func (f *fake) Finish(_ context.Context, c *participant.Call) (participant.Outcome, error) {
	f.got = c
	return f.outcome, f.err
}

func (f *fake) Status(_ context.Context, c *participant.Call) (participant.Outcome, error) {
	f.got = c
	return f.outcome, f.err
}

// The resource receives the same request as over HTTP, and its operations match their digest.
func TestLocalCallMatchesHTTPRequest(t *testing.T) {
	payload := []byte(`{"a":1}`)
	digest := participant.Digest([]json.RawMessage{payload})
	c := &rm.Call{
		Phase: rm.Prepare, Cluster: strings.Repeat("c", 32), Txn: txnid.New(1_790_000_000_000, [10]byte{}), Branch: 2, Shard: 5, Shards: 6,
		Forgotten: txnid.Floor(7),
		Request: dispatch.Request{
			Service: "bank", Attempt: 3, Term: 4, Token: "t", OnePhase: true, MayWait: true, Operations: [][]byte{payload},
		},
	}
	if _, err := hex.Decode(c.Digest[:], []byte(digest)); err != nil {
		t.Fatal(err)
	}
	f := &fake{vote: participant.Vote{Vote: "yes", Results: []json.RawMessage{[]byte("8")}}, outcome: participant.OutcomeRolledBack}
	p := New("bank", f, slog.New(slog.DiscardHandler))
	if r := p.call(t.Context(), c, false); r.Kind != rm.Yes || fmt.Sprintf("%s", r.Results) != "[8]" {
		t.Errorf("result = %+v, want Yes with results [8]", r)
	}
	want := participant.Call{
		Phase: participant.PhasePrepare, Cluster: c.Cluster, Service: "bank", Transaction: c.Txn.String(), Branch: 2, Attempt: 3, Term: 4,
		Shard: 5, Shards: 6, Token: "t", ForgottenBelow: txnid.Floor(7).String(), OnePhase: true, MayWait: true, Operations: []json.RawMessage{payload}, Count: 1, Digest: digest,
	}
	if fmt.Sprint(*f.got) != fmt.Sprint(want) || f.got.Mismatch() != "" {
		t.Errorf("the resource saw %+v, want %+v", *f.got, want)
	}
	for _, end := range []struct {
		phase rm.Phase
		seen  participant.Phase
		kind  rm.Kind
	}{
		{rm.Commit, participant.PhaseCommit, rm.Contradicts},
		{rm.Rollback, participant.PhaseRollback, rm.Done},
		{rm.Status, participant.PhaseStatus, rm.Known},
	} {
		c.Phase = end.phase
		if r := p.call(t.Context(), c, false); r.Kind != end.kind || r.Kind != rm.Done && r.Outcome != rm.OutcomeRolledBack || f.got.Phase != end.seen {
			t.Errorf("%s: %+v, the resource saw %s", end.phase, r, f.got.Phase)
		}
	}
}

func TestLogNamesTheKnownCause(t *testing.T) {
	var log strings.Builder
	p := New("bank", &fake{err: driver.ErrBadConn}, slog.New(slog.NewTextHandler(&log, nil)))
	p.call(t.Context(), &rm.Call{Phase: rm.Commit, Branch: 1, Shards: 1, Request: dispatch.Request{Service: "bank"}}, false)
	if want := participant.Diagnose(driver.ErrBadConn).Error(); !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %q: %s", want, &log)
	}
}

// executor is a fake that executes.
type executor struct {
	fake
	execution participant.Execution
}

func (f *executor) Execute(_ context.Context, c *participant.Call) (participant.Execution, error) {
	f.got = c
	return f.execution, f.err
}

// An execute, and the execution state in a later prepare, reach the resource as they would
// over HTTP.
func TestExecuteReachesTheResourceAsOverHTTP(t *testing.T) {
	c := &rm.Call{
		Phase: rm.Execute, Txn: txnid.New(1_790_000_000_000, [10]byte{}), Branch: 2,
		Request: dispatch.Request{
			Service: "bank", Term: 4, First: 3, Execution: "x1", Opened: true, Operations: [][]byte{[]byte("1"), []byte("2")},
			Digest: [32]byte{0xab},
		},
	}
	f := &executor{execution: participant.Execution{Executed: true, ID: "x2", Results: []json.RawMessage{nil, []byte("7")}}}
	p := New("bank", f, slog.New(slog.DiscardHandler))
	r := p.call(t.Context(), c, false)
	if r.Kind != rm.Executed || r.Execution != "x2" || fmt.Sprintf("%s", r.Results) != "[null 7]" {
		t.Errorf("result = %+v, want execution x2 with results [null 7]", r)
	}
	digest := hex.EncodeToString(c.Digest[:])
	if g := f.got; g.Phase != participant.PhaseExecute || g.First != 3 || g.Executed != 0 || g.Execution != "x1" || !g.Opened || g.Count != 2 || g.Digest != digest || fmt.Sprintf("%s", g.Operations) != "[1 2]" {
		t.Errorf("the resource saw %+v", g)
	}
	f.execution = participant.Execution{Reason: "GONE", Message: "m", Retryable: true}
	if r = p.call(t.Context(), c, false); r.Kind != rm.Refused || r.Reason != "GONE" || r.Message != "m" || !r.Retryable {
		t.Errorf("result = %+v, want a retryable refusal with reason GONE", r)
	}
	if r = New("bank", &f.fake, nil).call(t.Context(), c, false); r.Kind != rm.Refused || r.Reason != participant.ReasonExecuteUnsupported {
		t.Errorf("result = %+v, want ReasonExecuteUnsupported", r)
	}
	c.Phase, c.First, c.Executed = rm.Prepare, 0, 3
	if r = p.call(t.Context(), c, false); f.got.Executed != 3 || f.got.First != 0 || f.got.Execution != "x1" {
		t.Errorf("the resource saw %+v, %+v", f.got, r)
	}
}

type voter struct{ fake }

func (f *voter) Vote(_ context.Context, c *participant.Call) (participant.Vote, error) {
	f.got = c
	return participant.Vote{Vote: "yes"}, nil
}

func TestOwnBranchIsVotedOn(t *testing.T) {
	c := &rm.Call{
		Phase: rm.Prepare, Txn: txnid.New(1_790_000_000_000, [10]byte{}), Branch: 2, Request: dispatch.Request{Service: "bank", Own: true},
	}
	f := &voter{}
	if r := New("bank", f, nil).call(t.Context(), c, false); r.Kind != rm.Yes || !f.got.Own || f.got.Digest != "" {
		t.Errorf("%+v; the resource saw %+v", r, f.got)
	}
	plain := &fake{vote: participant.Vote{Vote: "yes"}}
	if r := New("bank", plain, nil).call(t.Context(), c, false); r.Kind != rm.Indefinite || plain.got != nil {
		t.Errorf("without a method Vote: %+v; the resource saw %+v", r, plain.got)
	}
}

// Database error text is not exposed to clients.
func TestErrorsDoNotExposeDatabaseText(t *testing.T) {
	for _, c := range []struct {
		err     error
		message string
	}{
		{errors.New("password=secret"), "internal error, see the log of the service's agent"},
		{fmt.Errorf("%w: term 3", participant.ErrStale), participant.ErrStale.Error() + ": term 3"},
		{participant.ErrOverloaded, participant.ErrOverloaded.Error()},
		{participant.ErrCluster, participant.ErrCluster.Error()},
		{fmt.Errorf("%w: meant for a, and this is b", participant.ErrIdentity), participant.ErrIdentity.Error() + ": meant for a, and this is b"},
		{context.DeadlineExceeded, "did not complete in time"},
	} {
		f := &executor{fake: fake{err: c.err}}
		p := New("bank", f, slog.New(slog.DiscardHandler))
		for _, phase := range []rm.Phase{rm.Prepare, rm.Execute, rm.Commit, rm.Rollback, rm.Status} {
			r := p.call(t.Context(), &rm.Call{Phase: phase, Identity: "a", Request: dispatch.Request{Service: "bank"}}, false)
			if r.Kind != rm.Indefinite || r.Reason != c.message || f.got.Identity != "a" {
				t.Errorf("%s: %v is reported as %+v", phase, c.err, r)
			}
		}
	}
	p := New("bank", &fake{outcome: "new"}, nil)
	if r := p.call(t.Context(), &rm.Call{Phase: rm.Status, Request: dispatch.Request{Service: "bank"}}, false); r.Kind != rm.Indefinite {
		t.Errorf("an unknown outcome passed: %+v", r)
	}
	other := &fake{outcome: participant.OutcomeCommitted}
	if r := New("bank", other, nil).call(t.Context(), &rm.Call{
		Phase: rm.Commit, Request: dispatch.Request{Service: "other"},
	}, false); r.Kind != rm.Indefinite || other.got != nil {
		t.Errorf("a call for another service: %+v", r)
	}
}

func TestShardOfAGrownClusterCallsAsShard0(t *testing.T) {
	if got := translate(&rm.Call{Shard: 5, Shards: 1}, participant.PhaseCommit); got.Shard != 0 || got.Shards != 1 {
		t.Errorf("got shard %d of %d, want 0 of 1", got.Shard, got.Shards)
	}
}
