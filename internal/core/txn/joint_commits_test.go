package txn

import (
	"bytes"
	"errors"
	"testing"
)

func withJointCommits(v *Service) { v.JointCommits = true }

func withJointXA(v *Service) { v.JointXA = true }

func TestJointCommitsNeedEveryInstance(t *testing.T) {
	needsEveryInstance(t, LevelJointCommits, withJointCommits, func(v *Service) bool { return v.JointCommits })
	needsEveryInstance(t, LevelJointXA, withJointXA, func(v *Service) bool { return v.JointXA })
}

func needsEveryInstance(t *testing.T, level uint32, withFlag func(*Service), hasFlag func(*Service) bool) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, level))
	unchanged := func(*Service) {}
	for _, step := range []struct {
		name    string
		command []byte
		want    bool
	}{
		{"a nameless instance", bankAt("", withFlag), true},
		{"a named one", bankAt("a", withFlag), true},
		{"an older one", bankAt("b", unchanged), false},
		{"a newer one after it", bankAt("c", withFlag), false},
		{"the older one is removed", AppendRemoveInstance(nil, "bank", "b"), true},
		{"one is downgraded", bankAt("c", unchanged), false},
	} {
		s = withEntry(t, s, step.command)
		restored, err := Restore(0, 1, snapshotOf(s))
		if err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
			t.Fatalf("%s: restored differently: %v", step.name, err)
		}
		s = restored
		if got := hasFlag(s.Service("bank")); got != step.want {
			t.Errorf("level %d, %s: the flag is %t", level, step.name, got)
		}
	}
}

func TestJointCommitsNeedTheirLevel(t *testing.T) {
	for level, withFlag := range map[uint32]func(*Service){LevelJointCommits: withJointCommits, LevelJointXA: withJointXA} {
		s := withEntry(t, New(0, 1), AppendLevel(nil, level-1))
		if err := s.Apply(2, 1, entryOf(bankAt("a", withFlag)), new([]Effect)); !errors.Is(err, ErrFormat) {
			t.Errorf("below level %d: got %v", level, err)
		}
	}
}
