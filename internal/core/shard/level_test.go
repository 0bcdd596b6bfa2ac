package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

func TestLeaderNeverProposesAFieldAboveTheLevel(t *testing.T) {
	add := func(dst []byte) []byte { return txn.AppendForget(dst, txn.Forget{Sagas: 1}) }
	for name, propose := range map[string]func(*Shard){
		"immediate": func(s *Shard) { s.command(add(s.openEntry())) },
		"lazy":      func(s *Shard) { s.lazyCommand(add) },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDrive(t)
			d.step(&Lead{Term: 1, Level: txn.LevelTags - 1})
			d.apply(1)
			if err := d.s.checkLevel(add(nil)); err == nil || err.Code != reason.UpgradePending {
				t.Errorf("checkLevel = %v, want %s", err, reason.UpgradePending)
			}
			defer func() {
				if recover() == nil {
					t.Error("the command was accepted")
				}
			}()
			propose(d.s)
		})
	}
}
