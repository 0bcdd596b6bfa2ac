package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestSearchAndRetryReachTheHistory(t *testing.T) {
	brief := shard.DefaultConfig()
	brief.RetentionMs, brief.ForgetCheckIntervalUs = 1, 10_000
	c := connect(t, assent.Config{Endpoints: []string{startNode(t, node.Config{Shards: 2, Node: driver.Config{Shard: brief}, History: history.Config{MaxAge: time.Hour, MaxBytes: 64 << 20}}).URL()}})
	ctx := t.Context()
	order := map[string]string{"order": "47:11 &=é"}
	first := assent.Submission{ID: driver.NewIDAt(time.Now().Add(-10 * time.Minute)).String(), Operations: write("a", "orders/1", 1), Labels: order, Completed: true}
	if _, err := c.Submit(ctx, first); err != nil {
		t.Fatal(err)
	}
	testkit.Await(t, "the archive", func() bool {
		got, err := c.Get(ctx, first.ID)
		return err == nil && got.Archived
	})
	var second string
	err := c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		second = tx.ID()
		return tx.Defer(ctx, "b", "refuse", assent.Shared("orders/1"))
	}, assent.WithLabels(order))
	if !errors.As(err, new(*assent.AbortedError)) {
		t.Fatal(err)
	}

	for name, s := range map[string]struct {
		query assent.Query
		want  []string
	}{
		"everything":    {assent.Query{}, []string{first.ID, second}},
		"label":         {assent.Query{Labels: order, NewestFirst: true, PageSize: 1}, []string{second, first.ID}},
		"another label": {assent.Query{Labels: map[string]string{"order": "47"}}, nil},
		"key":           {assent.Query{Service: "a", Key: "orders/1"}, []string{first.ID}},
		"reason":        {assent.Query{Labels: order, Reason: assent.ReasonVotedNo}, []string{second}},
		"time":          {assent.Query{Until: time.Now().Add(-time.Hour)}, nil},
	} {
		var found []string
		for more := true; more; more = s.query.PageToken != "" {
			page, err := c.Search(ctx, s.query)
			if err != nil || page.History.Off || len(page.History.Gaps) > 0 {
				t.Fatalf("%s: page = %+v, %v; want a complete history", name, page, err)
			}
			for _, got := range page.Transactions {
				found = append(found, got.ID)
			}
			s.query.PageToken = page.NextPageToken
		}
		if !slices.Equal(found, s.want) {
			t.Errorf("%s: found %q, want %q", name, found, s.want)
		}
	}

	got, err := c.Submit(ctx, first)
	if err != nil || !got.Replayed || !got.Archived || got.EndedAt.IsZero() || !maps.Equal(got.Labels, order) || !slices.Equal(got.Keys, []assent.Lock{assent.Exclusive("orders/1").Of("a")}) {
		t.Errorf("the retry of an archived transaction: %+v, %v", got, err)
	}
}
