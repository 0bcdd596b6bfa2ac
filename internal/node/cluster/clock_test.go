//go:build integration

package cluster_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A restore on a machine with a fast clock expires the ids of the next hours.
func TestShardThatRejectsCurrentIDsIsReportedWithAWorkingRemedy(t *testing.T) {
	t.Parallel()
	reported := func(m *machine) bool {
		return slices.ContainsFunc(findings.NewCache(m).Get().Findings, func(f findings.Finding) bool { return f.Kind == findings.ClockWrong })
	}
	old := newWorld(t, 1)
	old.found("n1")
	source := old.leader(0)
	if reported(source) {
		t.Error("a correct clock is reported")
	}
	b, parts := old.backUp(source)
	source.stop()

	w := restoreWith(t, b, parts, txn.RestoreOptions{ExpireMs: uint64(time.Now().Add(8 * time.Hour).UnixMilli())})
	restored, joined := w.members[0], w.add("r2")
	testkit.NoError(t, joined.start(w.shards, nil, restored.peer))
	w.await("both nodes report the shard", func() bool { return reported(restored) && reported(joined) })
	w.await("a node learns the other's clock", func() bool { return !joined.vitalsOf(restored).Clock.IsZero() })
	w.await("the leader's metrics", func() bool {
		registry := w.leader(0).registry
		return metrictest.ValueOrZero(t, registry, "assent_current_ids_expired_seconds") > 0 &&
			metrictest.ValueOrZero(t, registry, "assent_clock_timestamp_seconds") > 0
	})

	w.await("an id with the correct time is rejected", func() bool {
		_, err := joined.Begin(t.Context(), wire.BeginRequest{ID: driver.NewID().String()})
		rejection, ok := errors.AsType[*reason.Error](err)
		return ok && rejection.Code == reason.IDExpired
	})
	_, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) {
		return joined.Begin(ctx, wire.BeginRequest{IdempotencyKey: driver.NewID().String()})
	})
	testkit.NoError(t, err)
}
