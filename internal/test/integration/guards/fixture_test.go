//go:build integration

package guards

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	cluster  = "c0ffee00c0ffee00c0ffee00c0ffee00"
	token    = "00000001-0000000000000001"
	patience = time.Minute
)

const operations = `
operations:
  write: &write
    params: {id: string}
    locks: ["effect/{id}"]
    statements: [&insert {sql: "INSERT INTO effect VALUES ($1)", args: id}]
  read: {<<: *write, statements: [*insert, {sql: SELECT 1 AS one}]}
  refuse: {<<: *write, statements: [&fail {sql: SELECT 1, expect: {rows: 0}}]}
  hold: &hold
    params: {id: string}
    locks: ["effect/{id}"]
    reserve: [*insert]
    confirm: [*insert]
    cancel: [*insert]
  deny: {<<: *hold, reserve: [*insert, *fail]}
`

// engine is a database server.
type engine struct {
	kind, driver, check, placeholder string
	dialect                          participant.Dialect
	dsn                              func(database string) string
	flags                            []string // of the agent
	allowRecreated                   bool     // the service's AllowRecreatedTables
	admin                            *sql.DB
	// prepareOwn is an application that prepares an own branch. It is nil if the server has none.
	prepareOwn func(ctx context.Context, t *testing.T, conn *sql.Conn, ticket string)
}

// fixture has two instances of an agent on one database, and a service that uses the Go SDK on another.
type fixture struct {
	*engine
	t                          *testing.T
	agent, otherAgent, service participant.Resource
	agentDB, serviceDB         *sql.DB
	agentDSN                   string
	name                       string // of the agents' service
}

func exec(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := db.Exec(statement) // also in a test's clean-up, when its context has ended
		testkit.NoError(t, err)
	}
}

func value(t *testing.T, db *sql.DB, query string) (v string) {
	t.Helper()
	testkit.NoError(t, db.QueryRow(query).Scan(&v))
	return v
}

func (e *engine) open(t *testing.T, dsn string) *sql.DB {
	db, err := sql.Open(e.driver, dsn)
	testkit.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// newDatabase returns the DSN and a pool of a new database.
func (e *engine) newDatabase(t *testing.T) (string, *sql.DB) {
	name := "d" + strings.ToLower(rand.Text())
	exec(t, e.admin, `CREATE DATABASE `+name)
	dsn := e.dsn(name)
	db := e.open(t, dsn)
	exec(t, db, `CREATE TABLE effect (id varchar(36))`)
	return dsn, db
}

func (e *engine) newFixture(t *testing.T) *fixture {
	f := &fixture{engine: e, t: t, name: "bank"}
	f.agentDSN, f.agentDB = e.newDatabase(t)
	_, f.serviceDB = e.newDatabase(t)
	f.agent, f.otherAgent = f.startAgent(), f.startAgent()
	p, err := participant.New(t.Context(), participant.Config{
		Service: "bank", DB: f.serviceDB, Dialect: e.dialect, Handler: handler{}, Logger: slog.New(slog.DiscardHandler),
		AllowRecreatedTables: e.allowRecreated, Isolation: sql.LevelSerializable,
		Actions: map[string]participant.Action{"act": {
			Do:   func(context.Context, *sql.Tx, json.RawMessage) (json.RawMessage, error) { return nil, nil },
			Undo: func(context.Context, *sql.Tx, json.RawMessage, json.RawMessage) error { return nil },
		}},
	})
	testkit.NoError(t, err)
	t.Cleanup(p.Close)
	f.service = p
	// The first calls also store the cluster and the definitions, and so would not show that a path lacks a guard.
	for _, arrange := range []func(*fixture) call{votes("hold"), votes("deny"), markAndCheck} {
		f.repeated(arrange(f))
	}
	f.prepared(f.service, "write")
	f.repeated(act(f, f.branch("write"), participant.PhaseDo))
	return f
}

// openAgent returns an agent whose coordinator accepts every registration, and never calls.
func (f *fixture) openAgent() (*agent.Agent, error) {
	coordinator := porttest.NewServer(f.t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `{"cluster":%q}`, cluster) }))
	f.t.Cleanup(coordinator.Close)
	file := filepath.Join(f.t.TempDir(), "operations.yaml")
	testkit.NoError(f.t, os.WriteFile(file, []byte(strings.ReplaceAll(operations, "$1", f.placeholder)), 0o600))
	settings, err := config.Databases{postgres.Kind(), mysql.Kind()}.Agent(f.kind, append([]string{
		"--service=" + f.name, "--dsn=" + f.agentDSN, "--operations=" + file, "--coordinator=" + coordinator.URL, "--statement-timeout=1m", "--orphan-after=1h",
		"--isolation=read committed",
	}, f.flags...)...)
	testkit.NoError(f.t, err)
	a, err := agent.Open(f.t.Context(), settings, coordinator.URL, nil, slog.New(slog.DiscardHandler))
	if err == nil {
		f.t.Cleanup(a.Close)
	}
	return a, err
}

func (f *fixture) startAgent() participant.Resource {
	a, err := f.openAgent()
	testkit.NoError(f.t, err)
	var running sync.WaitGroup
	running.Go(func() { _ = a.Run(f.t.Context()) })
	f.t.Cleanup(running.Wait)
	return a.Resource()
}

// handler has no work of its own, so only the SDK's writes are under test.
type handler struct{}

func (handler) Prepare(context.Context, *sql.Tx, participant.Branch) ([]json.RawMessage, error) {
	return nil, nil
}
func (handler) Commit(context.Context, *sql.Tx, participant.Branch) error   { return nil }
func (handler) Rollback(context.Context, *sql.Tx, participant.Branch) error { return nil }

// branch returns the prepare of a new branch.
func (f *fixture) branch(operation string, options ...option) *participant.Call {
	id := assent.NewID()
	c := &participant.Call{
		Phase: participant.PhasePrepare, Cluster: cluster, Transaction: id, Branch: 1, Service: "bank", Term: 1, Token: token, Shards: 1,
		Count: 1, Operations: []json.RawMessage{fmt.Appendf(nil, `{"op":%q,"id":%q}`, operation, id)},
	}
	c.Digest = participant.Digest(c.Operations)
	for _, apply := range options {
		apply(c)
	}
	return c
}

func (f *fixture) prepared(r participant.Resource, operation string, options ...option) *participant.Call {
	c := f.branch(operation, options...)
	if got := f.response(vote(r, c)); got != "yes" {
		f.t.Fatalf("%s: vote = %s", operation, got)
	}
	return c
}

// response retries a call as the coordinator would.
func (f *fixture) response(send call) string {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), patience)
	defer cancel()
	var earlier error
	for tick := time.Tick(5 * time.Millisecond); ; <-tick {
		response, err := send(ctx)
		if err == nil {
			return response
		}
		if ctx.Err() != nil {
			f.t.Fatalf("no response: %v; before that: %v", err, earlier)
		}
		earlier = err
	}
}

// repeated returns a call that has had its response.
func (f *fixture) repeated(send call) call {
	f.response(send)
	return send
}

func (f *fixture) identity() string { return participant.RegistrationFor(f.agent, "").Identity }

// mark commits an application's transaction with its mark.
func (f *fixture) mark(ctx context.Context, c *participant.Call) error {
	tx, err := f.beginMarked(ctx, c)
	if err != nil {
		return err
	}
	return tx.Commit()
}

// beginMarked returns an application's transaction that has run its mark.
func (f *fixture) beginMarked(ctx context.Context, c *participant.Call) (*sql.Tx, error) {
	tx, err := f.agentDB.BeginTx(ctx, nil)
	if err != nil {
		return nil, err
	}
	mark := localcommit.Mark(f.check, c.Transaction, f.identity(), localcommit.Scope(f.name, c.Token))
	for _, statement := range []string{`INSERT INTO effect VALUES ('')`, mark} {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			_ = tx.Rollback()
			return nil, err
		}
	}
	return tx, nil
}

// ownBranch returns a branch that an application has prepared.
func (f *fixture) ownBranch() *participant.Call {
	c := f.branch("write")
	conn, err := f.agentDB.Conn(f.t.Context())
	testkit.NoError(f.t, err)
	defer conn.Close()
	f.prepareOwn(f.t.Context(), f.t, conn, fmt.Sprintf(`{"cluster":%q,"service":"bank","identity":%q,"transaction":%q,"branch":1,"term":1,
		"token":%q,"shard":0,"shards":1,"timeout_ms":60000}`, cluster, f.identity(), c.Transaction, token))
	return c
}
