package txn

import (
	"errors"
	"strconv"
	"testing"
)

func settlementBy(operator, why string, n int) Audit {
	return Audit{Action: AuditSettle, Subject: strconv.Itoa(n), Detail: "branch 2 at bank as committed", By: operator, Reason: why}
}

func changesByReason(s *State) map[string]uint64 {
	changes := map[string]uint64{}
	for _, e := range s.trail {
		if e.Action == AuditSettle {
			changes[e.Reason] += 1 + e.Folded
		}
	}
	return changes
}

func TestBulkActionsKeepEarlierEntries(t *testing.T) {
	s := withEntry(t, ownedState(t), AppendLevel(nil, LevelBulkAudit))
	earlier := len(s.trail)
	s.addToTrail(settlementBy("ann", "checked", 1), 1000)
	s.addToTrail(settlementBy("ann", "checked", 2), 2000)
	for i := range 600 { // two operators at once
		s.addToTrail(settlementBy("bob", "fire", i), 3000)
		s.addToTrail(settlementBy("eve", "flood", i), 3000)
	}
	s = restoredFrom(t, []*State{s}, RestoreOptions{Cluster: s.cluster, Incarnation: 3})[0]
	if got := changesByReason(s); got["checked"] != 2 || got["fire"] != 600 || got["flood"] != 600 {
		t.Errorf("the trail counts %v", got)
	}
	if a, b := s.trail[earlier], s.trail[earlier+1]; a.Subject != "1" || b.Subject != "2" {
		t.Errorf("the earlier entries have become %+v and %+v", a, b)
	}
	if want := earlier + MaxAudited + 1; len(s.trail) != want { // the restore has an entry too
		t.Errorf("%d entries, want %d", len(s.trail), want)
	}
}

func TestFullTrailOtherwiseEvictsItsOldestEntry(t *testing.T) {
	for name, c := range map[string]struct {
		level uint32
		gapMs uint64
	}{"separate actions": {LevelBulkAudit, BulkGapMs + 1}, "the previous level": {LevelBulkAudit - 1, 0}} {
		s := withEntry(t, ownedState(t), AppendLevel(nil, c.level))
		s.addToTrail(settlementBy("ann", "checked", 0), 0)
		for i := range 600 {
			s.addToTrail(settlementBy("bob", "daily", i), uint64(i)*c.gapMs)
		}
		if got := changesByReason(s); len(got) != 1 || got["daily"] != MaxAudited {
			t.Errorf("%s: the trail counts %v", name, got)
		}
	}
}

func TestSpecialAuditActionsNeedTheirLevel(t *testing.T) {
	for action, level := range map[AuditAction]uint32{AuditRepair: LevelBulkAudit, AuditDeclareRate: LevelRateAudit} {
		s := withEntry(t, ownedState(t), AppendLevel(nil, level-1))
		var effects []Effect
		if err := s.Apply(200, 1, entryOf(AppendAudit(nil, &Audit{Action: action})), &effects); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v", action, err)
		}
	}
}
