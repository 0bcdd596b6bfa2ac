//go:build integration

package isolation

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/rm/local"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/nodetest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patience is every timeout that must not end a wait. A passing test never reaches it.
const patience = 2 * time.Minute

// services are the two agents of a system.
var services = [2]string{"east", "west"}

const createItems = `CREATE TABLE item (id int PRIMARY KEY, value int NOT NULL)`

// system is a coordinator with two agents. It calls east in its own process, and west over HTTP.
type system struct {
	*node.Node
	latestAge time.Time
}

func startSystem(t *testing.T, shards uint32, database func(service string) agent.Opener) *system {
	t.Helper()
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	s := &system{Node: nodetest.Start(t, node.Config{Shards: shards, Logger: log, Node: driver.Config{LowSpace: func() bool { return false }}})}
	for i, service := range services {
		ctx, cancel := context.WithCancel(context.Background())
		t.Cleanup(cancel)
		a, err := agent.Start(ctx,
			&agent.Settings{Service: service, Listen: "127.0.0.1:0", Coordinator: s.URL(), Database: database(service)},
			&agent.Process{Registry: prometheus.NewRegistry(), Logger: log, Guard: func(h http.Handler, _ string) http.Handler { return h }})
		testkit.NoError(t, err)
		if i == 0 {
			s.Agents.Serve(a.Host, local.New(service, a.Resource(), log))
		}
		ended := make(chan error, 1)
		go func() { ended <- a.Run(ctx) }()
		t.Cleanup(func() {
			cancel()
			testkit.NoError(t, <-ended)
		})
		testkit.Await(t, service+" has registered", a.Registered)
	}
	return s
}

var databases atomic.Int32

// newDatabase creates a database with the table item, and a role of the same name that owns both.
func newDatabase(t *testing.T, server *pgtest.Cluster, roleOptions string) (name string) {
	t.Helper()
	name = fmt.Sprint("db", databases.Add(1))
	testkit.NoError(t, server.SQL(t.Context(), "postgres", "CREATE ROLE "+name+" LOGIN "+roleOptions, "CREATE DATABASE "+name+" OWNER "+name))
	testkit.NoError(t, server.SQL(t.Context(), name, createItems, "ALTER TABLE item OWNER TO "+name))
	return name
}

// transaction is an interactive transaction.
type transaction struct {
	s     *system
	id    string
	steps uint32
}

// begin returns a transaction that is younger than all earlier ones.
func (s *system) begin(t *testing.T) *transaction {
	t.Helper()
	for {
		tx, err := s.Begin(t.Context(), wire.BeginRequest{Timeout: patience, IdleTimeout: patience})
		testkit.NoError(t, err)
		if tx.Age.After(s.latestAge) {
			s.latestAge = tx.Age
			return &transaction{s: s, id: tx.ID}
		}
		_, err = s.Rollback(t.Context(), tx.ID) // within one millisecond, random ids would decide
		testkit.NoError(t, err)
	}
}

// statement returns an operation that runs immediately.
func statement(service, key string, mode wire.LockMode, sql string) wire.StepOperation {
	payload := testkit.Must(json.Marshal(map[string]any{"statements": []map[string]string{{"sql": sql}}}))
	return wire.StepOperation{
		Now: true, Operation: wire.Operation{Service: service, Payload: payload, Locks: []wire.DeclaredLock{{Key: key, Mode: mode}}},
	}
}

func (tx *transaction) do(ctx context.Context, ops ...wire.StepOperation) (wire.Transaction, error) {
	tx.steps++
	return tx.s.Enlist(ctx, tx.id, wire.Step{Number: tx.steps, Operations: ops})
}
