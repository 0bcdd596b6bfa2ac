package txn

import (
	"bytes"
	"errors"
	"testing"
)

func withTraits(zone string) func(*Service) {
	return func(v *Service) { v.Zone, v.OwnWatermark = zone, true }
}

func TestOwnWatermarkNeedsEveryInstance(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelInstanceTraits))
	unchanged := func(*Service) {}
	for _, step := range []struct {
		name    string
		command []byte
		own     bool
	}{
		{"a nameless instance", bankAt("", withTraits("z0")), true},
		{"a named one", bankAt("a", withTraits("z1")), true},
		{"an older one", bankAt("b", unchanged), false},
		{"a newer one after it", bankAt("c", withTraits("z2")), false},
		{"the older one is removed", AppendRemoveInstance(nil, "bank", "b"), true},
		{"one is downgraded", bankAt("c", unchanged), false},
	} {
		s = withEntry(t, s, step.command)
		restored, err := Restore(0, 1, snapshotOf(s))
		if err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
			t.Fatalf("%s: restored differently: %v", step.name, err)
		}
		s = restored
		if own := s.Service("bank").OwnWatermark; own != step.own {
			t.Errorf("%s: own watermark = %t", step.name, own)
		}
	}
	for instance, want := range map[string]string{"": "z0", "a": "z1", "c": ""} {
		if got := s.Service("bank").FindInstance(instance).Zone; got != want {
			t.Errorf("instance %q is in zone %q, want %q", instance, got, want)
		}
	}
}

func TestTraitsNeedTheirLevel(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelInstanceTraits-1))
	if err := s.Apply(2, 1, entryOf(bankAt("a", withTraits("z1"))), new([]Effect)); !errors.Is(err, ErrFormat) {
		t.Errorf("got %v", err)
	}
}
