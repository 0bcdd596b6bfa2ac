//go:build integration

package console_test

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestInstancesAreShownAndRemoved(t *testing.T) {
	t.Parallel()
	shards := shard.DefaultConfig()
	shards.InstanceLifetimeUs = 0 // the instances do not renew, and must outlast a slow browser
	w := newWorldOf(t, shards, 1)
	for i, name := range []string{"pod-1:7081", "pod-2:7081"} {
		base := fmt.Sprint("http://127.0.0.1:", i+1)
		testkit.Await(t, name+" registers", func() bool {
			_, err := w.PutService(t.Context(), wire.ServiceSpec{
				Name: "bank", Instance: name, PrepareURL: base + "/prepare", CommitURL: base + "/commit", RollbackURL: base + "/rollback",
				Operations: map[string]wire.Declaration{
					"balance": {Params: map[string]string{"account": "integer"}, Locks: []wire.DeclaredLock{{Key: "account/{account}", Mode: wire.Shared}}},
					"reset":   {},
				},
			})
			return err == nil
		})
	}
	b := newTab(t)
	b.arrive(w.console+"services", "2 instances, 2 operations")
	b.use("2 instances, 2 operations")
	for _, text := range []string{"pod-1:7081", "http://127.0.0.1:2/commit", "account integer", "account/{account} shared", "The whole service"} {
		b.see(text)
	}
	b.inspect("service")

	b.use("Remove…")
	b.see("http://127.0.0.1:1/commit")
	b.confirm("gone")
	b.see("You removed instance pod-1:7081 of bank")
	if s, err := w.Service(t.Context(), "bank"); err != nil || len(s.Instances) != 1 || s.Instances[0].Name != "pod-2:7081" {
		t.Errorf("after the removal: %+v, %v", s.Instances, err)
	}
	b.arrive(w.console+"remove-instance?service=bank&instance=pod-2:7081", "has only one instance")
	b.arrive(w.console+"address?service=bank", "registers its own address")
}
