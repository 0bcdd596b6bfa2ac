package txn

import (
	"bytes"
	"errors"
	"testing"
)

func withJointCommits(v *Service) { v.JointCommits = true }

func TestJointCommitsNeedEveryInstance(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelJointCommits))
	unchanged := func(*Service) {}
	for _, step := range []struct {
		name    string
		command []byte
		want    bool
	}{
		{"a nameless instance", bankAt("", withJointCommits), true},
		{"a named one", bankAt("a", withJointCommits), true},
		{"an older one", bankAt("b", unchanged), false},
		{"a newer one after it", bankAt("c", withJointCommits), false},
		{"the older one is removed", AppendRemoveInstance(nil, "bank", "b"), true},
		{"one is downgraded", bankAt("c", unchanged), false},
	} {
		s = withEntry(t, s, step.command)
		restored, err := Restore(0, 1, snapshotOf(s))
		if err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
			t.Fatalf("%s: restored differently: %v", step.name, err)
		}
		s = restored
		if got := s.Service("bank").JointCommits; got != step.want {
			t.Errorf("%s: joint commits = %t", step.name, got)
		}
	}
}

func TestJointCommitsNeedTheirLevel(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelJointCommits-1))
	if err := s.Apply(2, 1, entryOf(bankAt("a", withJointCommits)), new([]Effect)); !errors.Is(err, ErrFormat) {
		t.Errorf("got %v", err)
	}
}
