//go:build previouslevel

package txn

import (
	"errors"
	"strings"
	"testing"
)

// A binary of the previous version halts on records and snapshots of the newest level.
func TestPreviousLevelReplicaRejectsNewerRecords(t *testing.T) {
	if Level != levelTop-1 {
		t.Fatalf("Level = %d, want one below %d", Level, levelTop)
	}
	var newest [][]byte
	for k := kindBoot; k <= lastKind; k++ {
		if k.minLevel() == levelTop {
			newest = append(newest, []byte{byte(k)})
		}
		for g, spec := range tags {
			if spec.level == levelTop && spec.record == kindNames[k] {
				newest = append(newest, appendTail([]byte{byte(k)}, 0, tail{{tag: g}}))
			}
		}
	}
	for _, command := range newest {
		s := New(0, 1)
		s.level = levelTop // the record must be rejected even if the log has reached this level
		var effects []Effect
		err := s.Apply(1, 1, entryOf(command), &effects)
		if !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), "newer version") || len(effects) > 0 {
			t.Errorf("%x: %v, %d effects", command, err, len(effects))
		}
	}
	s := New(0, 1)
	var effects []Effect
	if err := s.Apply(1, 1, entryOf(AppendLevel(nil, levelTop)), &effects); !errors.Is(err, ErrFormat) {
		t.Errorf("LEVEL %d: %v", levelTop, err)
	}
	s = New(0, 1)
	s.level = levelTop
	if _, err := Restore(0, 1, snapshotOf(s)); !errors.Is(err, ErrFormat) {
		t.Errorf("snapshot at level %d: %v", levelTop, err)
	}
}
