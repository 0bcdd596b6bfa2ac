//go:build deep

package e2e

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

const debitOperations = "operations:\n  debit: {take: account.balance, by: customer}\n"

// zonedShop is a cluster in three zones. Each node has the agents of shop and payments inside, with a database role
// and files of its own.
type zonedShop struct {
	*cluster
	server    *pgtest.Cluster
	orders    *sql.DB
	leader    *serveproc.Process // at the start
	followers []*serveproc.Process
}

func startZonedShop(ctx context.Context, t *testing.T) *zonedShop {
	s := &zonedShop{cluster: clusterOf(t, serveproc.NewPlainCluster, 1, "--election-timeout", "2s"), server: pgtest.Start(t)}
	s.sql(ctx, "postgres", "CREATE DATABASE shop", "CREATE DATABASE payments")
	s.sql(ctx, "shop", "CREATE TABLE orders (id text PRIMARY KEY)")
	s.sql(ctx, "payments", "CREATE TABLE account (customer text PRIMARY KEY, balance bigint NOT NULL)",
		"INSERT INTO account VALUES ('alice', 1000000)")
	for _, n := range s.Nodes {
		s.configure(ctx, n, "zone-"+n.Name)
		s.launch(n)
	}
	for _, n := range s.Nodes {
		s.awaitGate(ctx, n)
	}
	s.connect()
	var err error
	s.orders, err = sql.Open("pgx", s.server.DSN("shop"))
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = s.orders.Close() })
	s.leader, err = s.AwaitLeader(ctx, 0, nil)
	testkit.NoError(t, err)
	s.followers = s.Others(s.leader)
	s.awaitOrders(ctx)
	s.awaitOK(ctx, s.leader)
	return s
}

func (s *zonedShop) sql(ctx context.Context, database string, statements ...string) {
	s.t.Helper()
	testkit.NoError(s.t, s.server.SQL(ctx, database, statements...))
}

func (s *zonedShop) file(n *serveproc.Process, name string) string {
	return filepath.Join(s.dir, n.Name+"-"+name)
}

func (s *zonedShop) write(n *serveproc.Process, name, text string) (path string) {
	s.t.Helper()
	path = s.file(n, name)
	testkit.NoError(s.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s *zonedShop) dsn(n *serveproc.Process, database string) string {
	return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", n.Name, s.server.Port, database)
}

func (s *zonedShop) configure(ctx context.Context, n *serveproc.Process, zone string) {
	s.sql(ctx, "postgres", "CREATE ROLE "+n.Name+" SUPERUSER LOGIN")
	config := "zone: " + zone + "\nagents:\n"
	for service, operations := range map[string]string{"shop": "operations: {}\n", "payments": debitOperations} {
		config += fmt.Sprintf("  - postgres: {service: %s, dsn-file: %q, operations: %q, listen: %q, max-connections: 8}\n",
			service, s.write(n, service+".dsn", s.dsn(n, service)), s.write(n, service+".yaml", operations), porttest.Address(s.t))
	}
	s.write(n, "node.yaml", config)
}

func (s *zonedShop) launch(n *serveproc.Process) {
	testkit.NoError(s.t, n.Launch("ASSENT_CONFIG="+s.file(n, "node.yaml")))
}

// awaitGate waits as the upgrade guide says.
func (s *zonedShop) awaitGate(ctx context.Context, n *serveproc.Process) {
	s.t.Helper()
	testkit.NoError(s.t, n.Ready(ctx))
	testkit.EventuallyContext(ctx, s.t, func() error {
		_, err := n.Get(ctx, "/readyz/agents?strict")
		return err
	})
}

func (s *zonedShop) run(ctx context.Context, says string, args ...string) {
	s.t.Helper()
	command(ctx, s.t, s.binary, says, append(args, "--url", s.leader.URL)...)
}

func (s *zonedShop) order(ctx context.Context) error {
	tx, err := s.orders.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // unless it has ended
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders VALUES ($1)", rand.Text()); err != nil {
		return err
	}
	_, err = s.client.Commit(ctx, assent.Local("shop", tx), assent.Submission{Operations: []assent.Operation{
		{Service: "payments", Payload: map[string]any{"op": "debit", "customer": "alice", "amount": 1}},
	}})
	return err
}

// awaitOrders waits for one order to succeed. The following ones must succeed too.
func (s *zonedShop) awaitOrders(ctx context.Context) {
	s.t.Helper()
	testkit.EventuallyContext(ctx, s.t, func() error { return s.order(ctx) })
	for range 10 {
		testkit.NoError(s.t, s.order(ctx))
	}
}

type statusFinding struct{ Severity, Kind, Cause string }

// findingsAt omits log_slow, which depends on the machine that runs the test.
func findingsAt(ctx context.Context, n *serveproc.Process) ([]statusFinding, error) {
	var status struct{ Findings []statusFinding }
	body, err := n.Get(ctx, "/v1/findings")
	err = errors.Join(err, json.Unmarshal(body, &status))
	return slices.DeleteFunc(status.Findings, func(f statusFinding) bool { return f.Kind == "log_slow" }), err
}

// statusError returns nil if the status is OK.
func statusError(ctx context.Context, n *serveproc.Process) error {
	found, err := findingsAt(ctx, n)
	if len(found) > 0 && found[0].Severity != "notice" {
		return fmt.Errorf("the status at %s is %v", n.Name, found)
	}
	return err
}

func (s *zonedShop) awaitOK(ctx context.Context, n *serveproc.Process) {
	s.t.Helper()
	testkit.EventuallyContext(ctx, s.t, func() error { return statusError(ctx, n) })
}

// awaitFinding waits for a severity and kind, such as "warning node_down", for as long as an operator should have to.
func (s *zonedShop) awaitFinding(ctx context.Context, want string) {
	s.t.Helper()
	minute, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	began := time.Now()
	testkit.EventuallyContext(minute, s.t, func() error {
		found, err := findingsAt(ctx, s.leader)
		if err == nil && !strings.Contains(fmt.Sprint(found), "{"+want) {
			err = fmt.Errorf("want %s, got %v", want, found)
		}
		return err
	})
	s.t.Logf("%s after %v", want, time.Since(began).Round(time.Second))
}

func (s *zonedShop) awaitNoFinding(ctx context.Context) {
	s.t.Helper()
	testkit.EventuallyContext(ctx, s.t, func() error {
		found, err := findingsAt(ctx, s.leader)
		found = slices.DeleteFunc(found, func(f statusFinding) bool { return f.Kind == "history_gap" }) // a new node copies the history
		if len(found) > 0 {
			return fmt.Errorf("the findings are %v", found)
		}
		return err
	})
}
