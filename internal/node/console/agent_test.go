//go:build integration

package console_test

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// startAgent runs a PostgreSQL agent, named bank, until the test ends.
func (w *world) startAgent(dsn, operations string) {
	database := &postgres.Settings{Connection: agent.Connection{DSN: dsn}}
	database.Operations = operations
	w.runAgent("bank", database)
}

func (w *world) runAgent(service string, database agent.Opener) {
	t := w.t
	a, err := agent.Start(t.Context(), &agent.Settings{Service: service, Listen: "127.0.0.1:0", Coordinator: w.URL(), Database: database},
		&agent.Process{
			Registry: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
			Guard: func(h http.Handler, _ string) http.Handler { return h },
		})
	testkit.NoError(t, err)
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	t.Cleanup(func() { stop(); testkit.NoError(t, <-ended) })
	testkit.Await(t, "the agent has registered", a.Registered)
}

func TestAgentsStuckReservationsAreDiscardedAndRepaired(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t)
	testkit.NoError(t, db.SQL(t.Context(), "postgres", "CREATE TABLE account (id int PRIMARY KEY, n int)", "INSERT INTO account VALUES (1, 0)"))
	file := filepath.Join(t.TempDir(), "bank.yaml")
	confirmRow := func(id string) {
		testkit.NoError(t, os.WriteFile(file, []byte(`operations:
  credit:
    params: {n: integer}
    locks: [{key: account, mode: commute}]
    confirm: [{sql: UPDATE account SET n = n + $1 WHERE id = `+id+`, args: [n], expect: {rows: 1}}]
`), 0o600))
	}
	confirmRow("2") // no such row
	w := newWorld(t, 1)
	w.service("shop")
	w.startAgent(db.DSN("postgres"), file)
	credit := func(n string) string {
		id := w.submit("committing", wire.Operation{Service: "bank", Payload: []byte(`{"op":"credit","n":` + n + `}`)}, op("shop", n))
		w.awaitFailures(id)
		return id
	}

	// Settling frees the keys, but the reservation stays until it is discarded.
	settled := credit("100")
	b := newTab(t)
	b.arrive(w.console, "Critical", "bank has been failing to end a reservation", "1 transaction is waiting for bank")
	b.use("1 transaction")
	b.see("locks bank/account")
	b.use(settled[28:])
	b.use("Settle manually")
	b.click("as committed")
	b.confirm("urgent")
	b.see("Settled manually as committed at bank")
	b.use("Repair")
	b.click("Discard it")
	b.confirm("booked by hand")
	b.see("The reservation is discarded")

	repaired := credit("7")
	confirmRow("1")
	b.arrive(w.console, "Critical", "bank has been failing to end a reservation") // becoming critical moves its buttons
	b.inspect("stuck-reservation")
	testkit.Await(t, "the repair uses the corrected file", func() bool { // the agent may not have reloaded it yet
		b.open(w.console)
		b.use("Repair")
		b.click("Retry it with the current file")
		b.confirm("wrong row")
		return strings.Contains(b.text("#flash"), "has ended with the statements of the current file")
	})
	w.reach(repaired, "committed")
	if n, err := db.Query(t.Context(), "postgres", "SELECT n FROM account"); err != nil || n != "7" {
		t.Errorf("the account has %q (%v), want only the repaired credit", n, err)
	}
	b.arrive(w.console+"audit", "booked by hand", "Repaired a reservation of", "wrong row")
}
