package shard

import "testing"

func TestNewLeaderMarksTheCallsThatItTakesOver(t *testing.T) {
	d := newSteady(t, 1)
	old, fresh := d.id(1, 0, 1), d.id(2, 0, 1)
	d.submit(old, nil, "silent")
	d.step(&StepDown{})
	d.calls = nil
	d.lead()
	d.submit(fresh, nil, "silent")
	seen := map[bool]int{}
	for _, c := range d.calls {
		if seen[c.Inherited]++; c.Inherited != (c.ID == old) {
			t.Errorf("%s of %s: Inherited = %t, want %t", c.Phase, c.ID, c.Inherited, c.ID == old)
		}
	}
	if seen[true] == 0 || seen[false] == 0 {
		t.Errorf("calls by Inherited = %v, want both kinds", seen)
	}
}
