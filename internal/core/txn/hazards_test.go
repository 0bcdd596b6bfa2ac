package txn

import "testing"

func TestNoUnresolvedHazardLeavesTheList(t *testing.T) {
	const hazards = maxOldHazards + 3
	for level, want := range map[uint32]int{LevelAllHazards - 1: maxOldHazards, LevelAllHazards: hazards} {
		c := newClocked(t, 0, epochMs)
		c.apply(epochMs, AppendLevel(nil, level))
		var commands [][]byte
		for n := range hazards {
			id := benchID(n)
			commands = append(commands, AppendBegin(nil, beginOf(id, []string{"a"})),
				AppendCommit(nil, Commit{ID: id, Enlisted: 1, Yes: []uint32{0}}), AppendAck(nil, Ack{ID: id, Status: BranchHazardUnknown}))
		}
		c.apply(epochMs, commands...)
		loaded, err := Restore(0, c.s.shards, snapshotOf(c.s))
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range []*State{c.s, loaded} {
			if err := s.Check(); err != nil || s.Hazards() != want {
				t.Errorf("level %d: %d hazards are listed, want %d; %v", level, s.Hazards(), want, err)
			}
		}
	}
}
