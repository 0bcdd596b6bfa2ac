//go:build integration

package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func lookUpDerived(t *testing.T, at *machine, key string) (wire.Transaction, error) {
	s := transfer(key, 1, 2, 1)
	s.ID, s.IdempotencyKey, s.DerivedKey = "", key, true
	return repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Submit(ctx, s) })
}

// An ordinary key stands in for a derived one here, because no leader of this version lets a derived key begin.
func TestFollowerTellsFreeDerivedKeysFromHeldOnes(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 1)
	w.add("n1").change, w.add("n2").change = archives, archives
	w.startAll()
	leader := w.leader(0)
	follower := w.other(leader)
	w.serve(leader, "bank-a", "bank-b")
	holders := map[string]string{}
	for key, dated := range map[string]time.Time{"archived": time.Now().Add(-time.Minute), "in-memory": time.Now().Add(time.Second)} {
		holders[key] = testkit.Value(submitKeyed(t, leader, key, dated))(t).ID
	}
	w.await("the follower has both holders", func() bool {
		return follower.Driver.Shard(0).Applied >= leader.Driver.Shard(0).Applied && follower.Driver.History().Status().Records > 0
	})
	for key, id := range holders {
		if got, err := lookUpDerived(t, follower, key); err != nil || got.ID != id || !got.Replayed {
			t.Errorf("%s: got %s, %v; want a replay of %s", key, got.ID, err, id)
		}
	}
	free := wire.Submission{ID: driver.NewID().ForKey("free").String(), IdempotencyKey: "free"}
	w.await("the follower sees that a key is free", func() bool { return follower.Driver.DerivedKeyIsFree(t.Context(), &free) })
}

// These nodes keep no history, so the follower can tell as little as a node without a replica.
func TestShardWithoutDerivedKeysIsAskedOnce(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 1)
	w.found("n1", "n2")
	leader := w.leader(0)
	follower := w.other(leader)
	for _, key := range []string{"asks the leader", "needs no leader"} {
		if _, err := lookUpDerived(t, follower, key); code(err) != reason.NotFound {
			t.Errorf("%s: got %v, want NOT_FOUND", key, err)
		}
		leader.stop()
	}
}
