package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

func TestCommuteWaitsForItsLevel(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Shards = 2
	d, id := &drive{t: t, s: New(cfg)}, homedID(1, 2, 1)
	d.step(&Lead{Term: 1, Level: txn.LevelHistory})
	d.all()
	send := func(token Token) (rejected *reason.Error, claimed bool) {
		d.step(&PutService{Token: token, Service: &txn.Service{Name: "bank"}, Level: txn.LevelCommute})
		d.step(&Message{Kind: MessageLockRequest, From: 1, ID: id, Request: 1, Needs: []lock.Need{{Key: "bank", Mode: lock.C}}})
		d.all()
		return d.answered(token).Err, d.s.State().ForeignClaim(id) != nil
	}
	if err, claimed := send(1); err == nil || err.Code != reason.UpgradePending || claimed {
		t.Errorf("below the level: error = %v, claimed = %t; want UPGRADE_PENDING and no claim", err, claimed)
	}
	d.step(&RaiseLevel{Level: txn.LevelCommute})
	d.all()
	if err, claimed := send(2); err != nil || !claimed {
		t.Errorf("at the level: error = %v, claimed = %t; want no error and a claim", err, claimed)
	}
}

func TestUnmatchedResultsOfCommutingBranchAreDropped(t *testing.T) {
	b := &txn.Branch{Ops: make([][]byte, 2), Commuting: []uint32{1}}
	if got := visibleResults(b, [][]byte{[]byte("70")}); got != nil {
		t.Errorf("results = %s, want none", got)
	}
}
