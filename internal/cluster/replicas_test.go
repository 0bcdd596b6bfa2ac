package cluster_test

import (
	"context"
	"testing"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

// TestReplicas: how many voters a shard has is the cluster's to know, whoever leads shard 0 and was
// told less; it is changed by asking any node.
func TestReplicas(t *testing.T) {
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
	w.await("five voters, as the log says", voters(5))
	if _, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) {
		return w.members[0].TransferShard(ctx, 0, untold.name)
	}); err != nil {
		t.Fatal(err)
	}
	w.await("the untold one leads", func() bool { return untold.leads(0) })
	for range 5 { // rounds of balancing, each of which tells all nodes something
		if _, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) { return untold.DrainMember(ctx, "n1", false) }); err != nil {
			t.Fatal(err)
		}
		if !voters(5)() {
			t.Fatal("it has cut the shard")
		}
	}
	for _, bad := range []int{0, 2, 9, -1} {
		if _, err := untold.SetReplicas(t.Context(), bad); code(err) != reason.InvalidField {
			t.Errorf("%d: %v", bad, err)
		}
	}
	if v, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) { return w.members[1].SetReplicas(ctx, 3) }); err != nil || v.Replicas != 3 {
		t.Fatal(v, err)
	}
	w.await("three voters", voters(3))
}
