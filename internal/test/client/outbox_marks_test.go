package client

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/nodetest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// A shop whose clients always commit never needs its check, and must still learn which rows to delete.
func TestMarksOfAHealthyServiceAreDeleted(t *testing.T) {
	t.Parallel()
	forgetful := shard.DefaultConfig()
	forgetful.RetentionMs, forgetful.ForgetCheckIntervalUs = 1000, 50_000
	m := nodetest.Start(t, node.Config{Node: driver.Config{Shard: forgetful}})
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "shop.db")+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	shop, err := participant.New(t.Context(), participant.Config{
		Service: "shop", DB: db, Dialect: participant.SQLite(), Actions: map[string]participant.Action{"stored": participant.Marked()},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer shop.Close()
	var checks atomic.Int64
	handler := shop.Handler()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/stored/do") {
			checks.Add(1)
		}
		handler.ServeHTTP(w, r)
	}))
	defer server.Close()
	if err := shop.Register(t.Context(), m.URL(), server.URL); err != nil {
		t.Fatal(err)
	}
	c := client(t, m.URL(), nil)
	order := func() (id string) {
		err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			local, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			id = tx.ID()
			return errors.Join(shop.Mark(ctx, local, id), local.Commit())
		}, assent.WithCheck("shop", "stored", nil))
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	began, first := time.Now(), order()
	// Outcomes of actions alone are kept for a day, but any later transaction that is forgotten expires their ids.
	if err := c.Run(t.Context(), func(context.Context, *assent.Tx) error { return nil }); err != nil {
		t.Fatal(err)
	}
	trade := time.NewTicker(100 * time.Millisecond) // ids take ten seconds to expire, and need no full load for that
	defer trade.Stop()
	testkit.Await(t, "the first mark is deleted", func() bool {
		<-trade.C
		order()
		var rows int
		return db.QueryRow(`SELECT count(*) FROM assent_action WHERE txn = ?`, first).Scan(&rows) == nil && rows == 0
	})
	if n, most := checks.Load(), 1+int64(time.Since(began)/time.Second); n > most {
		t.Errorf("the check was called %d times, want at most %d", n, most)
	}
}
