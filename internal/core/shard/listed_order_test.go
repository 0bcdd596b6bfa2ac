package shard

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// list commits a transaction with a listed message for each service.
func (r *runTester) list(payload string, services ...string) txnid.ID {
	var b txn.Begin
	for _, service := range services {
		a := &txn.Action{Name: "publish", Kind: txn.Retriable, InOrder: true}
		b.Branches = append(b.Branches, txn.BeginBranch{Service: service, Generation: 1, Ops: [][]byte{[]byte(payload)}, Action: a})
	}
	return r.submit(&b)
}

// end responds to the oldest call in flight.
func (r *runTester) end(d CallDone) {
	c := r.inFlight[0]
	r.inFlight = r.inFlight[1:]
	d.ID, d.Branch, d.Phase, d.Attempt, d.Term = c.ID, c.Branch, c.Phase, c.Attempt, c.Term
	r.step(&d)
}

// failOnce fails the oldest call in flight, and waits for its retry.
func (r *runTester) failOnce(d CallDone) {
	r.end(d)
	r.pass(20_000_000)
}

func (r *runTester) calling(branches ...uint32) {
	r.t.Helper()
	var got []uint32
	for _, c := range r.inFlight {
		got = append(got, c.Branch)
	}
	if slices.Sort(got); !slices.Equal(got, branches) {
		r.t.Fatalf("the branches %v are being called, want %v", got, branches)
	}
}

func TestEachServiceGetsItsMessagesInListedOrder(t *testing.T) {
	r := newRunTester(t, 0)
	id := r.list("1", "m", "n", "m", "m")
	r.calling(0, 1)
	if v := r.sh.view(r.sh.State().Get(id), false); v.Branches[1].Queued || !v.Branches[2].Queued {
		t.Errorf("%+v", v.Branches)
	}
	r.end(CallDone{Response: Executed})
	r.calling(1, 2)
	r.end(CallDone{Response: Executed})
	r.end(CallDone{Response: Executed})
	r.calling(3)
}

func TestListContinuesBeforeItsDeliveryIsLogged(t *testing.T) {
	r := newRunTester(t, 0)
	r.list("1", "m", "m")
	c := r.inFlight[0]
	r.sh.Step(r.time(), &CallDone{ID: c.ID, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: Executed})
	if calls := r.sh.Ready().Calls; len(calls) != 1 || calls[0].Branch != 1 {
		t.Errorf("%+v", calls)
	}
}

func TestOneCallDeliversAList(t *testing.T) {
	r := newRunTester(t, 0)
	r.list("1", slices.Repeat([]string{"m"}, 100)...)
	if n := len(r.inFlight[0].Offered); n != maxOfferedMessages {
		t.Fatalf("%d messages are offered", n)
	}
	r.end(CallDone{Response: Executed, AlsoStored: r.inFlight[0].Offered[:49]})
	r.calling(50)
	r.end(CallDone{Response: Executed, AlsoStored: r.inFlight[0].Offered})
	r.calling()
	if n := r.sh.State().TotalOutboxSize(); n != 0 {
		t.Errorf("%d messages are left", n)
	}
	r.list(strings.Repeat("1", maxOfferedBytes/2), "m", "m", "m")
	if n := len(r.inFlight[0].Offered); n != 1 {
		t.Errorf("%d large messages are offered", n)
	}
}

func TestListWaitsThroughAnOutage(t *testing.T) {
	for _, outage := range []CallDone{{Undelivered: true}, {Cause: failure.Unavailable}, {Cause: failure.Silent}} {
		r := newRunTester(t, 0)
		r.list("1", "m", "m")
		for range 10 {
			r.failOnce(outage)
			r.calling(0)
		}
		r.end(CallDone{Response: Executed})
		r.calling(1)
	}
}

func TestListContinuesInOrderPastAFailingMessage(t *testing.T) {
	for name, fail := range map[string]func(*runTester){
		"refused": func(r *runTester) {
			r.failOnce(CallDone{Response: Refused})
			if r.calling(0); len(r.inFlight[0].Offered) > 0 {
				t.Error("a retry offers other messages")
			}
			r.failOnce(CallDone{Response: Refused})
		},
		"hangs": func(r *runTester) { r.failOnce(CallDone{TimedOut: true, Cause: failure.Slow}) },
		"breaks the connection": func(r *runTester) {
			r.failOnce(CallDone{Cause: failure.Silent})
			r.failOnce(CallDone{Cause: failure.Silent})
			r.post("1")
			slices.Reverse(r.inFlight)
			r.end(CallDone{Response: Executed})
			r.failOnce(CallDone{Cause: failure.Silent})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRunTester(t, 0)
			r.list("1", "m", "m", "m")
			fail(r)
			r.calling(0, 1)
			r.end(CallDone{Response: Executed})
			r.calling(0, 2)
		})
	}
}

func TestDroppedMessageLeavesItsList(t *testing.T) {
	r := newRunTester(t, 0)
	id := r.list("1", "m", "m", "m")
	drop := func(branch uint32) txn.BranchStatus {
		r.step(&Settle{Token: 99, ID: id, Branch: branch, Reason: "not needed"})
		return r.sh.State().Get(id).Branches[branch].Status
	}
	if drop(1) != txn.BranchInOutbox {
		t.Fatal("a message was dropped without force while a call offered it")
	}
	r.failOnce(CallDone{Undelivered: true})
	if drop(1) != txn.BranchDropped {
		t.Fatal("a message behind a failing one cannot be dropped")
	}
	r.calling(0)
	r.inFlight = nil
	drop(0)
	r.calling(2)
}

func TestBacklogDoesNotDelayTheRestOfAList(t *testing.T) {
	r := newRunTester(t, 0)
	refuseAll := func(forUs int64) (second []txnid.ID) {
		for range forUs / 1000 {
			for len(r.inFlight) > 0 {
				if c := r.inFlight[0]; c.Branch == 1 {
					second = append(second, c.ID)
					r.end(CallDone{Response: Executed})
				} else {
					r.end(CallDone{Response: Refused})
				}
			}
			r.pass(1000)
		}
		return second
	}
	for range 2000 {
		r.list("1", "m")
	}
	refuseAll(6_000_000)
	for range 100 {
		r.list("1", "m", "m")
	}
	if second := refuseAll(4_000_000); len(second) != 100 {
		t.Errorf("%d of 100 lists have continued after 4 s", len(second))
	}
}
