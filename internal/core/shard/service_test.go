package shard

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A service's data identity is stored only once every member supports it. Until then,
// registration ignores it.
func TestIdentityWaitsForItsLevel(t *testing.T) {
	d := newDrive(t)
	put := func(identity string) reason.Code {
		t.Helper()
		return d.ask(1, &PutService{Token: 1, Service: &txn.Service{Name: "a", Identity: identity}})
	}
	is := func(want string) {
		t.Helper()
		if got := d.s.State().Service("a").Identity; got != want {
			t.Fatalf("identity %q, not %q", got, want)
		}
	}
	d.step(&Lead{Term: 1, Level: txn.LevelIdentity - 1})
	d.apply(1)
	d.expect("too early", put("x"), "")
	is("")
	d.step(&RaiseLevel{Level: txn.LevelIdentity})
	d.apply(1)
	d.expect("in time", put("x"), "")
	is("x")
	d.expect("other data", put("y"), reason.IdentityMismatch)
	is("x")
	d.expect("no identity", put(""), "")
	is("x")
}

func TestManyInstancesRenewLessOften(t *testing.T) {
	s := New(DefaultConfig())
	if got := s.instanceLifetimeUs() / renewalsPerLifetime; got != 30_000_000 {
		t.Errorf("few instances renew after %d µs", got)
	}
	s.leases.mostInstances = 10_000
	if perSecond := 10_000 * 1_000_000 / (s.instanceLifetimeUs() / renewalsPerLifetime); perSecond > 70 {
		t.Errorf("10,000 instances renew %d times a second", perSecond)
	}
}

// Below the level, a leader treats these registrations as 0.12.0 does, and its error advises the upgrade.
func TestRollingChangesWaitForTheirLevel(t *testing.T) {
	actions := []txn.ServiceAction{{Name: "send", DoURL: "send"}}
	for setting, v := range map[string]*txn.Service{
		"capabilities":    {Name: "a", Instance: "new", Partitions: 3, PrepareURL: "p", CommitURL: "c", Capabilities: txn.OnePhase},
		"lock_partitions": {Name: "a", Instance: "old", Partitions: 1, Actions: actions, KeepsPartitions: true},
	} {
		cfg := DefaultConfig()
		cfg.Shards = 3
		d := &drive{t: t, s: New(cfg)}
		d.step(&Lead{Term: 1, Level: txn.LevelFirstOperation - 1})
		d.apply(1)
		d.expect("the old version", d.ask(1, &PutService{Token: 1, Service: &txn.Service{Name: "a", Instance: "old", Partitions: 3, Actions: actions}}), "")

		d.step(&PutService{Token: 2, Service: v})
		d.apply(1)
		err := d.replies[0].Err
		d.replies = nil
		if err == nil || err.Code != reason.InvalidService || !strings.HasPrefix(err.Message, setting+" of") {
			t.Fatalf("%s: %v", setting, err)
		}
		if setting == "capabilities" && !strings.Contains(err.Hint, "upgrade every node") {
			t.Errorf("the hint is %q", err.Hint)
		}

		d.step(&RaiseLevel{Level: txn.LevelFirstOperation})
		d.apply(1)
		d.expect(setting, d.ask(3, &PutService{Token: 3, Service: v}), "")
		if got := d.s.State().Service("a").Partitions; got != 3 {
			t.Errorf("%s: %d partitions, want 3", setting, got)
		}
	}
}
