//go:build integration

package redis

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/participant"
)

// evict prepares a transfer, and deletes its record, as an allkeys-* policy may.
func (f *fixture) evict() *participant.Call {
	f.Helper()
	c := f.prepare(transfer)
	f.expect("DEL assent:branch:"+branchID(c.Transaction, c.Branch), "1")
	return c
}

func TestCommitOfAnEvictedBranchFreesItsKeys(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	c := f.evict()
	for range 2 {
		f.finish(c, participant.PhaseCommit, participant.OutcomeRolledBack)
	}
	f.expectNothingHeld()
	f.expect("EXISTS from to", "0")
	f.vote(c, "no")
	if metrictest.Value(f, f.registry, "assent_agent_failed_commits_total") != 1 || !strings.Contains(f.log.String(), "evicted") {
		t.Errorf("the loss is not reported once: %s", f.log)
	}
}

func TestOperatorFinishesAnEvictedBranch(t *testing.T) {
	t.Parallel()
	for name, tombstone := range map[string]bool{"without a record": false, "with the tombstone of an earlier version": true} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			c := f.evict()
			if tombstone {
				f.do("HSET assent:branch:" + branchID(c.Transaction, 1) + " state rolled_back term 0 token 0 scope 1:0:shop")
			}
			other := f.prepare(`{"op":"add","key":"other","by":1}`)
			list, err := f.agent.Prepared(t.Context(), c.Transaction)
			if err != nil || len(list) != 1 || list[0].Cluster != cluster || list[0].SinceMs == 0 {
				t.Fatalf("the branch is listed as %+v, %v", list, err)
			}
			if err := f.agent.Finish(t.Context(), list[0], participant.PhaseRollback); err != nil {
				t.Fatal(err)
			}
			f.expect("HKEYS assent:reserved; ZCARD assent:prepared", "[other]; 1")
			f.commit(other)
			f.expectNothingHeld()
		})
	}
}

// The list of prepared branches may have been evicted too, and then nothing would ever end the branch.
func TestEvictedBranchDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	evicted := f.evict()
	next := f.prepare(transfer)
	f.rollback(evicted)
	if v := f.vote(newBranch(commands(transfer)), "no"); !strings.Contains(v.Reason, next.Transaction) {
		t.Errorf("the rollback has released another branch's keys: %s", v.Reason)
	}
	f.commit(next)
	f.expectNothingHeld()
}
