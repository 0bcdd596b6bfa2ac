//go:build integration

package own

import (
	"context"
	"database/sql"
	"log/slog"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// loggingClient returns a new client, which has not warned yet.
func (s *system) loggingClient(t *testing.T) (*assent.Client, *testkit.LogBuffer) {
	log := new(testkit.LogBuffer)
	client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, Logger: slog.New(slog.NewTextHandler(log, nil))})
	testkit.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client, log
}

func locking(tx *assent.Tx, l assent.Lock) work {
	return func(ctx context.Context, _ *sql.Tx) error { return tx.Lock(ctx, l) }
}

func wantLateLocks(t *testing.T, log *testkit.LogBuffer, want int) {
	t.Helper()
	if got := len(log.Lines("WARN", "LATE_LOCK", "service=shop-db")); got != want {
		t.Errorf("got %d warnings, want %d:\n%s", got, want, log)
	}
}

func (s *system) lateLocks(t *testing.T) {
	at := func(level sql.IsolationLevel) assent.OwnDatabase {
		return assent.OwnDatabase{Service: "shop-db", DB: s.shop.DB, Isolation: level}
	}
	strict := at(sql.LevelSerializable)
	db, err := sql.Open("pgx", s.server.DSN("shop")+"&default_transaction_isolation=serializable")
	testkit.NoError(t, err)
	defer db.Close()
	type function = func(context.Context, *assent.Tx) error
	// own returns a function whose own branch begins with early, and then locks late.
	own := func(d assent.OwnDatabase, late assent.Lock, early ...assent.Lock) function {
		return func(ctx context.Context, tx *assent.Tx) error { return tx.Own(ctx, d, locking(tx, late), early...) }
	}
	key := func(key string) assent.Lock { return assent.Exclusive(key).Of("shop-db") }
	lock := func(l assent.Lock) function {
		return func(ctx context.Context, tx *assent.Tx) error { return tx.Lock(ctx, l) }
	}
	a := assent.Exclusive("a")
	nested := func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, strict, func(ctx context.Context, _ *sql.Tx) error { return own(s.stock, key("b"))(ctx, tx) }, a)
	}
	for name, c := range map[string]struct {
		steps []function
		want  int
	}{
		"repeatable read":         {[]function{own(at(sql.LevelRepeatableRead), key("b"), a)}, 1},
		"the session's level":     {[]function{own(assent.OwnDatabase{Service: "shop-db", DB: db}, key("b"), a)}, 1},
		"a longer segment":        {[]function{own(strict, key("a/10"), assent.Exclusive("a/1"))}, 1},
		"a parent":                {[]function{own(strict, key("a"), assent.Exclusive("a/1"))}, 1},
		"the whole service":       {[]function{own(strict, key(assent.WholeService), a)}, 1},
		"inside another branch":   {[]function{nested}, 1},
		"another service's key":   {[]function{lock(assent.Shared("b").Of("stock-db")), own(strict, key("b"), a)}, 1},
		"read committed":          {[]function{own(s.shop, key("b"), a)}, 0},
		"an upgrade":              {[]function{own(strict, key("a"), assent.Shared("a"))}, 0},
		"a descendant":            {[]function{own(strict, key("a/1/x"), a)}, 0},
		"a branch without keys":   {[]function{own(strict, key("b"))}, 0},
		"at another service":      {[]function{own(strict, assent.Shared("b").Of("stock-db"), a)}, 0},
		"a key of an early step":  {[]function{lock(key("b")), own(strict, key("b/1"), a)}, 0},
		"after the branch's work": {[]function{own(strict, key("a"), a), lock(key("b"))}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			client, log := s.loggingClient(t)
			for range 2 { // a client warns only once
				testkit.NoError(t, client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
					for _, step := range c.steps {
						if err := step(ctx, tx); err != nil {
							return err
						}
					}
					return nil
				}))
			}
			wantLateLocks(t, log, c.want)
		})
	}
	t.Run("a join", func(t *testing.T) {
		client, log := s.loggingClient(t)
		testkit.NoError(t, s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			return client.Join(ctx, tx.Headers(), strict, func(ctx context.Context, _ *sql.Tx) error {
				return assent.JoinedTx(ctx).Lock(ctx, key("b"))
			}, a)
		}))
		wantLateLocks(t, log, 1)
	})
}
