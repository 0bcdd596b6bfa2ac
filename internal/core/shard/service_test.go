package shard

import (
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
