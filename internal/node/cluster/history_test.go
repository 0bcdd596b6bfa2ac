//go:build integration

package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// archives makes a node archive transactions at once, and truncate its log early, so that a new replica gets a
// snapshot instead of the entries that would fill its archive.
func archives(c *node.Config) {
	c.History.MaxAge = time.Hour
	c.Node.Shard = shard.DefaultConfig()
	c.Node.Shard.RetentionMs, c.Node.Shard.ForgetCheckIntervalUs = 1, 20_000
	c.Log.SnapshotAfterBytes, c.Log.TrailingEntries = 2<<10, 4
}

func TestHistoryIsCopiedBeforeItsOnlyNodeLeaves(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 2)
	old := w.add("n1")
	old.change, old.told = archives, 1
	w.startAll()
	w.serve(old, "bank-a", "bank-b")
	w.await("the log level supports history", func() bool { return old.Driver.Level() >= txn.LevelHistory })
	var ids []string
	for i := range 40 {
		ids = append(ids, driver.NewIDAt(time.Now().Add(-20*time.Second)).String())
		w.submit(old, transfer(ids[i], 1, 2, 1))
	}
	w.await("all are archived", func() bool { return old.Driver.History().Status().Records == 40 })

	next := w.add("n2")
	next.change = archives
	if err := next.start(0, nil, old.peer); err != nil {
		t.Fatal(err)
	}
	w.await("the removal is accepted", func() bool { _, err := old.RemoveMember(t.Context(), "n1"); return err == nil })
	w.await("n2 is alone", func() bool {
		for i := range uint32(2) {
			if !next.leads(i) || len(next.Log.Group(i).Members()) > 1 {
				return false
			}
		}
		return true
	})
	old.stop()

	for _, id := range ids {
		if got, err := next.Transaction(t.Context(), id); err != nil || got.State != "committed" || !got.Archived {
			t.Fatalf("transaction = %+v, %v; want it committed and archived", got, err)
		}
	}
	if counts := next.Driver.History().Counts(); counts.Fetched == 0 {
		t.Errorf("the log has filled the archive, so nothing was copied: %+v", counts)
	}
	page, err := next.Search(t.Context(), wire.SearchQuery{Key: "accounts/1"})
	if err != nil || len(page.Transactions) != 40 || page.History.Gaps != nil || !page.History.CompleteSince.IsZero() {
		t.Errorf("%d transactions, %+v, %v", len(page.Transactions), page.History, err)
	}
}

func TestLeaderWithoutHistoryRejectsSearches(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3"} {
		m := w.add(name)
		m.change, m.lacks = archives, []string{"search", "export", "history-holdings", "history-records", "key-outcome"}
	}
	w.startAll()
	w.await("a follower's requests are rejected", func() bool {
		at := w.other(w.leader(0))
		_, search := repeated(t, func(ctx context.Context) (wire.SearchPage, error) { return at.Search(ctx, wire.SearchQuery{Key: "k"}) })
		_, export := at.ExportHistory(t.Context(), wire.ExportQuery{})
		_, outcome := at.KeyOutcome(t.Context(), "order-0")
		return code(search) == reason.UpgradePending && code(export) == reason.UpgradePending && code(outcome) == reason.UpgradePending
	})
	gone := w.other(w.leader(0))
	gone.stop()
	w.await("the status names every node", func() bool {
		list, err := w.other(gone).HistoryStatus(t.Context())
		for _, n := range list {
			if up := n.Name != gone.name; n.Responded != up || (n.Archive != nil) != up {
				return false
			}
		}
		return err == nil && len(list) == 3
	})
}
