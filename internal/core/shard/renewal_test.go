package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

// withInstance returns a leader with one named instance, a function that repeats its registration, and the clock.
func withInstance(t *testing.T) (s *Shard, register func(), now *Time) {
	t.Helper()
	d, now := newDrive(t), &Time{MonoUs: 1_000_000, WallMs: epochMs}
	step := func(ev Event) {
		d.s.Step(*now, ev)
		for d.act(); len(d.entries) > 0; d.act() {
			d.index++
			if err := d.s.Apply(*now, d.index, 1, d.entries[0]); err != nil {
				t.Fatal(err)
			}
			d.entries = d.entries[1:]
		}
	}
	step(&Lead{Term: 1, Level: txn.Level})
	register = func() { step(&PutService{Token: 1, Service: &txn.Service{Name: "a", Instance: "one"}}) }
	register()
	return d.s, register, now
}

// A jump of the wall clock must not change an instance's renewal time, because nodes take a later renewal time as proof
// that the instance is alive.
func TestClockStepDoesNotRenewInstance(t *testing.T) {
	s, _, now := withInstance(t)
	s.Step(Time{MonoUs: now.MonoUs + 1000, WallMs: now.WallMs + 5000}, &Tick{})
	if got := s.InstanceRenewedMs("a", "one"); got != now.WallMs {
		t.Errorf("renewed at %d, want %d", got, now.WallMs)
	}
}

func TestRepeatedRegistrationIsRecordedOnlyIfOverdue(t *testing.T) {
	s, register, now := withInstance(t)
	lifetimeUs := s.instanceLifetimeUs()
	for _, afterUs := range []int64{lifetimeUs / 2, lifetimeUs / 2, lifetimeUs, lifetimeUs / 2} {
		before := s.State().Service("a").FindInstance("one").UpdatedMs
		now.MonoUs, now.WallMs = now.MonoUs+afterUs, now.WallMs+uint64(afterUs/1000)
		register()
		if recorded := s.State().Service("a").FindInstance("one").UpdatedMs != before; recorded != (afterUs == lifetimeUs) {
			t.Errorf("after %d µs: recorded = %t", afterUs, recorded)
		}
	}
}
