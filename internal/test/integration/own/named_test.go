//go:build integration

package own

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func insertReservation(item string) string { return `INSERT INTO reservations VALUES ('` + item + `')` }

// requestLog is a transport that records the requests about transactions, except for heartbeats.
type requestLog struct {
	*http.Transport
	mu    sync.Mutex
	kinds []string
}

func (l *requestLog) RoundTrip(r *http.Request) (*http.Response, error) {
	if kind := path.Base(r.URL.Path); strings.HasPrefix(r.URL.Path, "/v1/transactions") && kind != "heartbeat" {
		l.mu.Lock()
		l.kinds = append(l.kinds, kind)
		l.mu.Unlock()
	}
	return l.Transport.RoundTrip(r)
}

func (s *system) loggedClient(t *testing.T) (*assent.Client, *requestLog) {
	log := &requestLog{Transport: &http.Transport{}}
	client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, HTTPClient: &http.Client{Transport: log}})
	testkit.NoError(t, err)
	t.Cleanup(func() {
		client.Close()
		log.CloseIdleConnections()
	})
	return client, log
}

// both names a branch with the key at each of the two databases.
func (s *system) both(key string) []assent.Option {
	return []assent.Option{assent.WithBranch(s.shop, assent.Exclusive(key)), assent.WithBranch(s.stock, assent.Exclusive(key))}
}

// runNamed is Client.Run that also returns the id of the last attempt.
func runNamed(t *testing.T, c *assent.Client, options []assent.Option, f func(context.Context, *assent.Tx) error) (id string, err error) {
	err = c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		return f(ctx, tx)
	}, options...)
	return id, err
}

func (s *system) namedBranches(t *testing.T) {
	for name, test := range map[string]func(*testing.T){
		"requests": s.namedRequests, "not run": s.namedNotRun, "keys": s.namedKeys, "remaining time": s.namedRemainingTime,
		"rejected": s.namedRejected, "pool": s.namedPool, "savepoint": s.namedSavepoint, "snapshot": s.namedSnapshot,
		"other users of the pool": s.namedBesideOtherUsers,
	} {
		t.Run(name, test)
	}
}

// Named branches need no request, in whichever order they run. A branch that is not named takes its step as usual.
func (s *system) namedRequests(t *testing.T) {
	for key, c := range map[string]struct {
		options []assent.Option
		want    []string
	}{
		"all-named": {s.both("all-named"), []string{"transactions:begin", "commit"}},
		"one-named": {s.both("one-named")[:1], []string{"transactions:begin", "operations", "commit"}},
	} {
		client, log := s.loggedClient(t)
		id, err := runNamed(t, client, c.options, func(ctx context.Context, tx *assent.Tx) error {
			return errors.Join(
				tx.Own(ctx, s.stock, statements(insertReservation(key)), assent.Exclusive(key)), tx.Own(ctx, s.shop, statements(insertOrder(key))))
		})
		testkit.NoError(t, err)
		if got := slices.Compact(log.kinds); !slices.Equal(got, c.want) { // a slow agent may cost another commit request
			t.Errorf("%s: requests %q, want %q", key, got, c.want)
		}
		s.wantRows(t, id, key, 1, 1)
	}
}

func (s *system) namedNotRun(t *testing.T) {
	id, err := runNamed(t, s.Client, s.both("not-run"), func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, s.shop, statements(insertOrder("not-run")))
	})
	if !errors.Is(err, assent.ErrBranchNotRun) || !strings.Contains(err.Error(), s.stock.Service) {
		t.Fatalf("got %v, want ErrBranchNotRun for the stock", err)
	}
	s.wantRows(t, id, "not-run", 0, 0)
}

// Own accepts the keys that the named ones cover. After any other key, the transaction fails even if the error is ignored.
func (s *system) namedKeys(t *testing.T) {
	for _, c := range []struct {
		named   []assent.Lock
		given   assent.Lock
		covered bool
	}{
		{[]assent.Lock{{Key: "a"}}, assent.Exclusive("a"), true},
		{[]assent.Lock{assent.Exclusive("a")}, assent.Update("a/1"), true},
		{[]assent.Lock{assent.Update("a")}, assent.Shared("a"), true},
		{nil, assent.Exclusive("b"), true},
		{[]assent.Lock{assent.Exclusive("a")}, assent.Exclusive("ab"), false},
		{[]assent.Lock{assent.Exclusive("a/1")}, assent.Shared("a"), false},
		{[]assent.Lock{assent.Shared("a")}, assent.Lock{Key: "a"}, false},
		{[]assent.Lock{assent.Shared(assent.WholeService)}, assent.Update("a"), false},
	} {
		ran := false
		_, err := runNamed(t, s.Client, []assent.Option{assent.WithBranch(s.shop, c.named...)}, func(ctx context.Context, tx *assent.Tx) error {
			_ = tx.Own(ctx, s.shop, func(context.Context, *sql.Tx) error { ran = true; return nil }, c.given)
			return nil
		})
		if ran != c.covered || c.covered && err != nil || !c.covered && !errors.Is(err, assent.ErrKeyNotNamed) {
			t.Errorf("named %v, given %v: ran = %t, error %v", c.named, c.given, ran, err)
		}
	}
	_, err := runNamed(t, s.Client, s.both("twice")[:1], func(ctx context.Context, tx *assent.Tx) error {
		testkit.NoError(t, tx.Own(ctx, s.shop, statements()))
		return tx.Own(ctx, s.shop, statements(), assent.Exclusive("twice"))
	})
	wantError(t, err, "OWN_BRANCH_EXISTS")
}

// The database's limits for a late branch are the time that the transaction has left, not the time in the ticket.
func (s *system) namedRemainingTime(t *testing.T) {
	const pauseMs = 100
	var earlyMs, lateMs int64
	readLimit := func(ms *int64, then ...string) work {
		return func(ctx context.Context, local *sql.Tx) error {
			err := local.QueryRowContext(ctx, `SELECT setting::bigint FROM pg_settings WHERE name = 'statement_timeout'`).Scan(ms)
			return errors.Join(err, statements(then...)(ctx, local))
		}
	}
	_, err := runNamed(t, s.Client, s.both("late"), func(ctx context.Context, tx *assent.Tx) error {
		return errors.Join(tx.Own(ctx, s.shop, readLimit(&earlyMs, `SELECT pg_sleep(0.1)`)), tx.Own(ctx, s.stock, readLimit(&lateMs)))
	})
	testkit.NoError(t, err)
	if lateMs <= 0 || lateMs > earlyMs-pauseMs {
		t.Errorf("statement_timeout is %d ms, and %d ms in a branch that begins at least %d ms later", earlyMs, lateMs, pauseMs)
	}
}

// A rejected begin holds neither its keys, nor its idempotency key, nor the only connection of its pool.
func (s *system) namedRejected(t *testing.T) {
	shop := s.boundedShop(t, 1)
	first, key := assent.WithBranch(shop, assent.Exclusive("rejected")), assent.WithIdempotencyKey("rejected")
	s.Service("no-agent")
	work := func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, shop, statements(insertOrder("rejected")))
	}
	for cause, second := range map[string]assent.Option{
		"UNKNOWN_SERVICE":          assent.WithBranch(assent.OwnDatabase{Service: "unregistered", DB: shop.DB}),
		"CANNOT_OWN":               assent.WithBranch(assent.OwnDatabase{Service: "no-agent", DB: shop.DB}),
		"OWN_BRANCH_EXISTS":        first,
		"INVALID_KEY":              assent.WithBranch(s.stock, assent.Exclusive("")),
		"TOO_MANY_KEYS":            assent.WithBranch(s.stock, slices.Repeat([]assent.Lock{assent.Shared("k")}, 257)...),
		"needs a Service and a DB": assent.WithBranch(assent.OwnDatabase{Service: "stock-db"}),
	} {
		id, err := runNamed(t, s.Client, []assent.Option{first, second, key}, work)
		wantError(t, err, cause)
		if id != "" {
			t.Fatalf("%s: the function was called", cause)
		}
	}
	id, err := runNamed(t, s.Client, []assent.Option{first, key}, work)
	testkit.NoError(t, err)
	for range 2 { // the second replay needs the slot of the first
		if again, err := runNamed(t, s.Client, []assent.Option{first, key}, work); again != "" || !errors.As(err, new(*assent.ReplayedError)) {
			t.Fatalf("got %v and transaction %q, want a replay", err, again)
		}
	}
	s.wantRows(t, id, "rejected", 1, 0)
}

func (s *system) boundedShop(t *testing.T, connections int) assent.OwnDatabase {
	db, err := openShop(s.server.DSN("shop"))
	testkit.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	db.SetMaxOpenConns(connections)
	return assent.OwnDatabase{Service: s.shop.Service, DB: db}
}

// While the pool has no place for its first branch, a transaction does not begin, and so holds no key that the pool's users
// might wait for. Nor does it take the spare connection, which a transaction that holds keys still gets.
func (s *system) namedPool(t *testing.T) {
	shop := s.boundedShop(t, 3)
	client, log := s.loggedClient(t)
	_, err := runNamed(t, s.Client, []assent.Option{assent.WithBranch(shop, assent.Exclusive("pool/1"))}, func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, shop, func(context.Context, *sql.Tx) error {
			second := assent.WithBranch(shop, assent.Exclusive("pool/2"))
			_, err := runNamed(t, client, []assent.Option{second, assent.WithTimeout(50 * time.Millisecond)}, nil)
			wantError(t, err, "wait for a connection")
			if len(log.kinds) > 0 {
				t.Errorf("requests %q, want none", log.kinds)
			}
			_, err = runNamed(t, client, []assent.Option{assent.WithBranch(s.stock, assent.Exclusive("pool/2")), second},
				func(ctx context.Context, tx *assent.Tx) error {
					return errors.Join(tx.Own(ctx, s.stock, statements()), tx.Own(ctx, shop, statements()))
				})
			return err
		})
	})
	testkit.NoError(t, err)
}

// Local commits hold connections outside the pool's slots while they wait for keys. A named branch that took its key first
// would deadlock with them.
func (s *system) namedBesideOtherUsers(t *testing.T) {
	shop := s.boundedShop(t, 3)
	for range 3 {
		conn, err := shop.DB.Conn(t.Context())
		testkit.NoError(t, err)
		defer conn.Close()
	}
	client, log := s.loggedClient(t)
	_, err := runNamed(t, client, []assent.Option{assent.WithBranch(shop, assent.Exclusive("busy/1")), assent.WithTimeout(50 * time.Millisecond)},
		func(ctx context.Context, tx *assent.Tx) error { return tx.Own(ctx, shop, statements()) })
	wantError(t, err, "wait for a connection")
	if len(log.kinds) > 0 {
		t.Errorf("requests %q, want none", log.kinds)
	}
}

// A named branch sends no step, but a savepoint of the branch around it cannot take it back either.
func (s *system) namedSavepoint(t *testing.T) {
	id, err := runNamed(t, s.Client, s.both("nested"), func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, s.shop, func(ctx context.Context, local *sql.Tx) error {
			testkit.NoError(t, statements(`SAVEPOINT s`, insertOrder("nested"))(ctx, local))
			testkit.NoError(t, tx.Own(ctx, s.stock, statements(insertReservation("nested"))))
			return statements(`ROLLBACK TO s`)(ctx, local)
		})
	})
	if !errors.Is(err, assent.ErrStepRolledBack) {
		t.Fatalf("got %v, want ErrStepRolledBack", err)
	}
	s.wantRows(t, id, "nested", 0, 0)
}

// Only the named keys precede the snapshot, although an Own without keys otherwise locks its whole service.
func (s *system) namedSnapshot(t *testing.T) {
	shop := s.shop
	shop.Isolation = sql.LevelRepeatableRead
	_, err := runNamed(t, s.Client, s.both("early")[:1], func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, shop, func(ctx context.Context, _ *sql.Tx) error {
			testkit.NoError(t, tx.Lock(ctx, assent.Shared("early/1").Of(shop.Service)))
			return tx.Lock(ctx, assent.Shared("late").Of(shop.Service))
		})
	})
	wantError(t, err, "after its snapshot")
}
