package shard

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// yes returns a vote with a result of the given size, or with none for 0.
func yes(resultBytes int) CallDone {
	if resultBytes == 0 {
		return CallDone{Response: VoteYes}
	}
	return CallDone{Response: VoteYes, Results: [][]byte{bytes.Repeat([]byte("1"), resultBytes)}}
}

var pendingYes = CallDone{Response: VoteYes, ResultsPending: true}

// respondWith responds to the open calls, in their order, and returns their phases.
func (d *steady) respondWith(responses ...CallDone) (phases string) {
	d.t.Helper()
	calls := d.calls
	if d.calls = nil; len(calls) != len(responses) {
		d.t.Fatalf("the open calls are %+v, want %d", calls, len(responses))
	}
	for i, c := range calls {
		ev := responses[i]
		ev.ID, ev.Branch, ev.Phase, ev.Attempt, ev.Term = c.ID, c.Branch, c.Phase, c.Attempt, c.Term
		d.step(&ev)
		phases += c.Phase.String() + " "
	}
	return phases
}

// commitWith runs a transaction with a branch for each vote to its end.
func (d *steady) commitWith(votes ...CallDone) txnid.ID {
	d.t.Helper()
	id := d.id(int(d.token), 0, 1)
	d.submit(id, nil, []string{"a", "b", "c"}[:len(votes)]...)
	d.respondWith(votes...)
	d.answer("")
	d.pass(30)
	return id
}

// wantResults compares what a client gets for each branch: the size of its results, or "omitted".
func (d *steady) wantResults(id txnid.ID, when, want string) {
	d.t.Helper()
	d.token++
	d.step(&Get{Token: d.token, ID: id})
	var got []string
	for _, b := range d.replies[d.token].View.Branches {
		got = append(got, map[bool]string{false: fmt.Sprint(size(b.Results)), true: "omitted"}[b.LacksResults])
	}
	if strings.Join(got, " ") != want {
		d.t.Errorf("%s, the results are %q, want %q", when, got, want)
	}
}

func TestResultsWithinTheLimitSurviveAFailover(t *testing.T) {
	const limit = 16 << 10
	for name, c := range map[string]struct {
		limit         int
		votes         []CallDone
		before, after string
	}{
		"none":                 {limit, []CallDone{yes(0), yes(0)}, "0 0", "0 0"},
		"exactly the limit":    {limit, []CallDone{yes(limit - 5), yes(0), yes(5)}, "16379 0 5", "16379 0 5"},
		"the largest goes":     {limit, []CallDone{yes(5), yes(limit - 9), yes(5)}, "5 16375 5", "5 omitted 5"},
		"a limit of 0":         {0, []CallDone{yes(0), yes(5)}, "0 5", "0 omitted"},
		"the service omits it": {limit, []CallDone{{Response: VoteYes, ResultsOmitted: true}, yes(5)}, "omitted 5", "omitted 5"},
	} {
		d := newSteady(t, 1)
		d.s.cfg.MaxStoredResultBytes = c.limit
		id := d.commitWith(c.votes...)
		d.wantResults(id, name+", at the first leader", c.before)
		d.failOver()
		d.wantResults(id, name+", at the next leader", c.after)
	}
}

// asIfBegunBelowTheLevel makes a transaction like one that an upgrade has carried over from a log below txn.LevelResults.
func (d *steady) asIfBegunBelowTheLevel(id txnid.ID) { d.s.State().Get(id).KeepsResults = false }

// A transaction from below the level gets no RESULTS, so it is the baseline.
func TestResultsCostTheirSizeAndNoEntry(t *testing.T) {
	cost := func(keepsResults bool, resultBytes int) (logged int, entries uint64) {
		d := newSteady(t, 1)
		d.s.cfg.HashCheckIntervalUs = 0
		logged, entries = d.logged, d.index
		id := d.id(1, 0, 1)
		d.submit(id, nil, "a", "b")
		if !keepsResults {
			d.asIfBegunBelowTheLevel(id)
		}
		calls := d.respondWith(yes(resultBytes), yes(0)) + d.respondWith(CallDone{Response: Acknowledged}, CallDone{Response: Acknowledged})
		if d.pass(30); calls != "prepare prepare commit commit " || len(d.calls) > 0 || d.s.State().Live() > 0 {
			t.Errorf("with %d bytes: the calls are %s, and then %+v", resultBytes, calls, d.calls)
		}
		return d.logged - logged, d.index - entries
	}
	baseBytes, baseEntries := cost(false, 0)
	const overhead = 1 + 16 + 2 + 1 + 2 // the kind, the id, the record's length, the count and the value's length
	for resultBytes, extra := range map[int]int{0: 0, 2000: 2000 + overhead} {
		if logged, entries := cost(true, resultBytes); logged != baseBytes+extra || entries != baseEntries {
			t.Errorf("%d bytes of results: %d bytes in %d entries, want %d in %d", resultBytes, logged, entries, baseBytes+extra, baseEntries)
		}
	}
}

func TestResultsFromBelowTheirLevelAreFlagged(t *testing.T) {
	d := newSteady(t, 1)
	id := d.id(1, 0, 1)
	d.submit(id, nil, "a", "b")
	d.asIfBegunBelowTheLevel(id)
	d.respondWith(yes(5), yes(0))
	d.answer("")
	d.pass(30)
	d.wantResults(id, "at the first leader", "5 0")
	d.failOver()
	d.wantResults(id, "at the next leader", "omitted omitted")
}

func TestPendingResultsAreRequestedOnceAfterTheCommit(t *testing.T) {
	committed := CallDone{Response: Acknowledged}
	for name, c := range map[string]struct {
		failOver      bool
		again         CallDone
		before, after string
	}{
		"they arrive":             {false, yes(7), "7 5", "7 5"},
		"at a new leader":         {true, yes(7), "7 5", "7 5"},
		"there are none":          {false, yes(0), "0 5", "0 5"},
		"they displace no others": {false, yes(16 << 10), "16384 5", "omitted 5"},
		"the call fails":          {false, CallDone{Reason: "timeout"}, "omitted 5", "omitted 5"},
		"they are still pending":  {false, pendingYes, "omitted 5", "omitted 5"},
	} {
		d := newSteady(t, 1)
		id := d.id(1, 0, 1)
		d.submit(id, nil, "a", "b")
		d.respondWith(pendingYes, yes(5))
		if c.failOver {
			d.failOver()
		}
		d.wantResults(id, name+", before the commit", "omitted 5")
		calls := d.respondWith(committed, committed) + d.respondWith(c.again)
		if d.pass(1000); calls != "commit commit prepare " || len(d.calls) > 0 || d.s.State().Live() > 0 {
			t.Errorf("%s: the calls are %s, and then %+v", name, calls, d.calls)
		}
		d.wantResults(id, name+", at the end", c.before)
		d.failOver()
		d.wantResults(id, name+", at the next leader", c.after)
	}
}

func TestReadsWithoutAKeyGiveUpTheirResultsNearTheMemoryBudget(t *testing.T) {
	const budget = 8 << 20
	read := yes(5)
	read.Response = VoteReadOnly
	for name, c := range map[string]struct {
		used   int64
		lookup KeyLookup
		vote   CallDone
		want   string
	}{
		"a read":                  {budget / 10 * 9, KeyLookup{}, read, "omitted"},
		"a read with a header":    {budget / 10 * 9, KeyLookup{Key: "k", Header: true, AbsentBelow: 1}, read, "omitted"},
		"a read with a key":       {budget / 10 * 9, KeyLookup{Key: "k", AbsentBelow: 1}, read, "5"},
		"a write":                 {budget / 10 * 9, KeyLookup{}, yes(5), "5"},
		"a read under usual load": {budget / 10 * 8, KeyLookup{}, read, "5"},
	} {
		d := newSteady(t, 1)
		d.step(&Memory{Nodes: []NodeMemory{{Name: "n1", BudgetBytes: budget, Use: txn.MemoryUse{Retained: c.used}}}})
		b := txn.Begin{ID: d.id(1, 0, 1), TimeoutMs: 1000, Branches: []txn.BeginBranch{{Service: "a", Generation: 1, Ops: [][]byte{[]byte("1")}}}}
		d.token++
		d.step(&Submit{Token: d.token, ID: b.ID, Begin: txn.AppendBegin(nil, &b), Idempotency: c.lookup})
		d.respondWith(c.vote)
		d.answer("")
		d.pass(30)
		d.wantResults(b.ID, name+", at the first leader", "5")
		d.failOver()
		d.wantResults(b.ID, name+", at the next leader", c.want)
	}
}
