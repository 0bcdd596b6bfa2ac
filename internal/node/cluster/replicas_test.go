//go:build integration

package cluster_test

import (
	"context"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// The replica count is cluster state: a leader of shard 0 with a lower --replicas does not
// reduce it. It can be changed through any node.
func TestReplicaCountIsClusterWide(t *testing.T) {
	w := newWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3", "n4", "n5"} {
		w.add(name).told = 5
	}
	untold := w.members[4]
	untold.told = 0
	w.startAll()
	voters := func(n int) func() bool {
		return func() bool {
			for _, m := range w.members {
				v, err := m.Cluster(t.Context())
				if err != nil || v.Replicas != n || m.Driver.Replicas() != n || len(v.Shards[0].Voters) != n {
					return false
				}
			}
			return true
		}
	}
	w.await("five voters, as recorded in the log", voters(5))
	if _, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) {
		return w.members[0].TransferShard(ctx, 0, untold.name)
	}); err != nil {
		t.Fatal(err)
	}
	w.await("the node without --replicas leads", func() bool { return untold.leads(0) })
	for range 5 { // each call prompts a balancing round
		if _, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) { return untold.DrainMember(ctx, "n1", false) }); err != nil {
			t.Fatal(err)
		}
		if !voters(5)() {
			t.Fatal("the new leader reduced the number of voters")
		}
	}
	for _, bad := range []int{0, 2, 9, -1} {
		if _, err := untold.SetReplicas(t.Context(), bad); code(err) != reason.InvalidField {
			t.Errorf("SetReplicas(%d) = %v, want INVALID_FIELD", bad, err)
		}
	}
	if v, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) { return w.members[1].SetReplicas(ctx, 3) }); err != nil || v.Replicas != 3 {
		t.Fatal(v, err)
	}
	w.await("three voters", voters(3))
}
