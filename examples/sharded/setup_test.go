//go:build integration

package sharded

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// Account n starts in db-1, db-2 or db-3, for n % 3 = 1, 2 or 0.
const (
	customers      = 5000
	openingBalance = 1000
	payoutFunds    = 100_000_000
	allMoney       = customers*openingBalance + payoutFunds
)

// system is a node with the example's settings, and its databases.
type system struct {
	Ledger
	node        *serveproc.Process
	dir         string // of the settings
	dsns        map[string]string
	thirdServer *pgtest.Cluster // the server of db-3; the other databases share one
}

func read(t *testing.T, file string) string {
	t.Helper()
	return string(testkit.Value(os.ReadFile(file))(t))
}

func start(t *testing.T) *system {
	t.Helper()
	s := &system{dir: t.TempDir(), dsns: map[string]string{}, thirdServer: pgtest.Start(t)}
	shared := pgtest.Start(t)
	for i, service := range []string{house, "db-1", "db-2", "db-3"} {
		server, database := shared, strings.ReplaceAll(service, "-", "")
		if service == "db-3" {
			server = s.thirdServer
		}
		setUp := []string{read(t, "schema.sql"), fmt.Sprintf(
			`INSERT INTO account SELECT n, %d FROM generate_series(%d, %d, 3) n`, openingBalance, i, customers)}
		if service == house {
			setUp = []string{read(t, "house.sql"), fmt.Sprintf(`UPDATE account SET balance = %d WHERE id = %d;
				INSERT INTO directory SELECT n, 'db-' || (n - 1) %% 3 + 1 FROM generate_series(1, %d) n`,
				payoutFunds, payoutAccount, customers)}
		}
		testkit.NoError(t, server.SQL(t.Context(), "postgres", "CREATE DATABASE "+database))
		testkit.NoError(t, server.SQL(t.Context(), database, setUp...))
		s.dsns[service] = server.DSN(database)
		s.write(t, service+".dsn", s.dsns[service])
	}
	for _, file := range []string{"assent.yaml", "house.yaml", "wallet.yaml"} {
		s.write(t, file, read(t, file))
	}

	binary := filepath.Join(t.TempDir(), "assent")
	if out, err := exec.Command("go", "build", "-ldflags=-s", "-o", binary, "github.com/assent-tx/assent/cmd/assent").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for service, file := range map[string]string{house: "house.yaml", "db-1": "wallet.yaml"} {
		check := exec.Command(binary, "agent", "postgres", "--check", "--strict", "--operations", file, "--dsn", s.dsns[service])
		if out, err := check.CombinedOutput(); err != nil {
			t.Fatalf("the check of %s: %v\n%s", file, err, out)
		}
	}
	s.node = testkit.Value(serveproc.New(binary, filepath.Join(t.TempDir(), "data"), "--config", filepath.Join(s.dir, "assent.yaml")))(t)
	t.Cleanup(s.node.Kill)
	testkit.NoError(t, s.node.Start(t.Context()))
	for service := range s.dsns {
		testkit.Eventually(t, func() error {
			_, err := s.node.Get(t.Context(), "/v1/services/"+service)
			return err
		})
	}
	s.Ledger = *s.connect(t, assent.Config{}, nil)
	return s
}

func (s *system) write(t *testing.T, file, text string) {
	t.Helper()
	testkit.NoError(t, os.WriteFile(filepath.Join(s.dir, file), []byte(text), 0o600))
}

// connect returns another instance of the application. It calls before, unless that is nil, before each direct query.
func (s *system) connect(t *testing.T, cfg assent.Config, before queryHook) *Ledger {
	t.Helper()
	cfg.Endpoints = []string{s.node.URL}
	l := &Ledger{Client: testkit.Value(assent.New(cfg))(t), DBs: map[string]*sql.DB{}}
	t.Cleanup(l.Client.Close)
	for service, dsn := range s.dsns {
		config := testkit.Value(pgx.ParseConfig(dsn))(t)
		if before != nil {
			config.Tracer = before
		}
		db := stdlib.OpenDB(*config)
		t.Cleanup(func() { _ = db.Close() })
		l.DBs[service] = db
	}
	return l
}

// queryHook is a pgx.QueryTracer.
type queryHook func(query string)

func (h queryHook) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	h(data.SQL)
	return ctx
}

func (queryHook) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// expect waits until a query of one number has the wanted result, because a commit may still be on its way.
func (s *system) expect(t *testing.T, service, query string, want int64) {
	t.Helper()
	testkit.Eventually(t, func() error {
		var got int64
		if err := s.DBs[service].QueryRowContext(t.Context(), query).Scan(&got); err != nil || got != want {
			return fmt.Errorf("%s: %s: got %d, %w, want %d", service, query, got, err, want)
		}
		return nil
	})
}

func (s *system) expectBalance(t *testing.T, service string, account, want int64) {
	t.Helper()
	s.expect(t, service, fmt.Sprint("SELECT balance FROM account WHERE id = ", account), want)
}

// someoneWaits reports whether a transaction waits for a key.
func (s *system) someoneWaits(t *testing.T) bool {
	t.Helper()
	return strings.Contains(testkit.Get(t, s.node.URL+"/v1/locks?waited=true"), `"waiters":[{`)
}

// background starts f, and returns the channel for its result.
func background(f func() error) chan error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	return result
}
