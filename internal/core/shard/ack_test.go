package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

// An ACK normally waits for the next entry. It is proposed immediately if it releases locks at another shard, because
// this shard cannot see whether those locks have waiters.
func TestAckWaitsUnlessItReleasesForeignLocks(t *testing.T) {
	for first, wantAppends := range []int{0, 1} {
		d, id := leads(t, 2), homedID(0, 2, 1)
		d.step(&Submit{Token: 1, ID: id, Wait: WaitDecided, Begin: txn.AppendBegin(nil, &txn.Begin{
			ID: id, TimeoutMs: 60_000, Locks: exclusive("here/a"), Foreign: []txn.LockPart{{Shard: 1, Needs: exclusive("there/a")}},
			Branches: []txn.BeginBranch{{Service: "here", Generation: 1, Ops: [][]byte{{'1'}}}, {Service: "there", Generation: 1, Ops: [][]byte{{'1'}}}},
		})})
		respond := func(c Call, answer ResponseKind) {
			d.step(&CallDone{ID: id, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Generation: 1, Response: answer})
		}
		d.all()
		d.step(&Message{Kind: MessageGranted, From: 1, ID: id, Request: 1, Token: 1})
		for _, prepare := range d.allCalls(1) {
			respond(prepare, VoteYes)
		}
		commits := d.allCalls(1)
		if len(commits) != 2 {
			t.Fatalf("calls %+v", commits)
		}
		respond(commits[first], Acknowledged)
		if len(d.entries) != wantAppends {
			t.Errorf("the first ACK, of %s, caused %d appends, want %d", commits[first].Service, len(d.entries), wantAppends)
		}
		d.all()
		respond(commits[1-first], Acknowledged)
		d.all()
		if status := d.s.State().Get(id).Status; !status.Ended() {
			t.Errorf("the transaction is %v after its last ACK", status)
		}
	}
}
