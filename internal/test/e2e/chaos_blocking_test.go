//go:build deep

package e2e

// Faults in which something hangs rather than fails. Transactions that do not need it must keep committing.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// hungBranches exceeds an agent's call slots.
const hungBranches = 100

// operationsFile declares an operation on the table that a fault alters, so that a starting agent checks it.
func (c *chaos) operationsFile() string {
	file := filepath.Join(c.dir, "operations.yaml")
	const text = `operations:
  find:
    params: {id: string}
    locks: ["transfer/{id}"]
    statements:
      - {sql: "SELECT amount FROM transfer WHERE id = $1", args: [id]}
`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return file
}

func (c *chaos) blockingFaults() []fault {
	return []fault{
		{"an agent freezes in a local transaction", true, true, c.freezeAgent},
		{"an application hangs with open local transactions", true, true, c.hangApplication},
		{"an agent restarts behind ALTER TABLE", true, true, c.migrate},
	}
}

// note is an operation that shares no table or key with the load.
func note(service, id, statement string) assent.Operation {
	return assent.Operation{
		Service: service, Locks: []assent.Lock{assent.Exclusive("note/" + id)},
		Payload: map[string]any{"statements": []any{map[string]any{"sql": statement, "args": []any{id}}}},
	}
}

const insertNote = "INSERT INTO note VALUES ($1)"

// unrelatedCommit requires that transactions over both databases commit, without a retry.
func (c *chaos) unrelatedCommit(ctx context.Context, when string) {
	for range 3 {
		id := assent.NewID()
		ops := []assent.Operation{note("pg-a", id, insertNote), note("pg-b", id, insertNote)}
		if _, err := c.client.Submit(ctx, assent.Submission{ID: id, Operations: ops, Timeout: time.Minute, Completed: true}); err != nil {
			c.t.Errorf("an unrelated transaction %s: %v", when, err)
			return
		}
	}
}

// awaitRow waits until a query returns a row, and returns its first line.
func (c *chaos) awaitRow(ctx context.Context, server *pgtest.Cluster, query string) (row string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	testkit.EventuallyContext(ctx, c.t, func() error {
		rows, err := server.Query(ctx, "postgres", query)
		if row, _, _ = strings.Cut(rows, "\n"); row == "" {
			return errors.Join(err, fmt.Errorf("no row for %s", query))
		}
		return err
	})
	return row
}

// freezeAgent stops the instance of pg-a that runs a branch. The other one must end that branch.
func (c *chaos) freezeAgent(ctx context.Context) {
	id := assent.NewID()
	var submitted sync.WaitGroup
	defer submitted.Wait()
	submitted.Go(func() {
		ops := []assent.Operation{note("pg-a", id, "INSERT INTO note SELECT $1 FROM pg_sleep(2)"), note("pg-b", id, insertNote)}
		limited, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		_, err := c.client.Submit(limited, assent.Submission{ID: id, Operations: ops, Timeout: 5 * time.Second, Completed: true})
		if err != nil && !errors.As(err, new(*assent.AbortedError)) {
			c.t.Errorf("the transaction of the frozen agent: %v", err)
		}
	})
	instance := c.awaitRow(ctx, c.servers[0], "SELECT application_name FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
	frozen := c.children["pg-a"]
	if strings.Contains(instance, secondInstance) {
		frozen = c.children[secondInstance]
	}
	frozen.signal(syscall.SIGSTOP)
	c.unrelatedCommit(ctx, "beside a frozen agent")
	again := assent.Submission{Operations: []assent.Operation{note("pg-a", id, insertNote+" ON CONFLICT DO NOTHING")}, Timeout: patience}
	if _, err := c.client.Submit(ctx, again); err != nil {
		c.t.Errorf("a transaction on the frozen agent's key and row: %v", err)
	}
}

// application connects to pg-b as an application with own branches does.
func (c *chaos) application() assent.OwnDatabase {
	db, err := sql.Open("pgx", c.servers[1].DSN("postgres"))
	if err != nil {
		c.t.Fatal(err)
	}
	return assent.OwnDatabase{Service: "pg-b", DB: db}
}

// hangApplication aborts many transactions whose own branches stay open, so that each rollback must wait.
func (c *chaos) hangApplication(ctx context.Context) {
	app := c.application()
	defer app.DB.Close()
	var running, open sync.WaitGroup
	resume := make(chan struct{})
	defer running.Wait()
	defer close(resume)
	for range hungBranches {
		open.Add(1)
		opened := sync.OnceFunc(open.Done)
		running.Go(func() {
			defer opened()
			heartbeats, stopHeartbeats := context.WithCancel(ctx)
			defer stopHeartbeats()
			err := c.client.Run(heartbeats, func(_ context.Context, tx *assent.Tx) error {
				err := tx.Own(ctx, app, func(ctx context.Context, _ *sql.Tx) error {
					stopHeartbeats() // or the client would see the abort, and end the branch
					_, err := c.client.Rollback(ctx, tx.ID())
					opened()
					<-resume
					return err
				}, assent.Exclusive("note/"+tx.ID()))
				return errors.Join(err, tx.Lock(ctx, assent.Shared("note").Of("pg-b"))) // this step reports the abort
			}, assent.WithTries(1), assent.WithTimeout(patience), assent.WithIdleTimeout(patience))
			if !errors.As(err, new(*assent.AbortedError)) {
				c.t.Errorf("a hung transaction ended with %v, want an abort", err)
			}
		})
	}
	open.Wait()
	c.awaitRow(ctx, c.servers[1], "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%assent_outcome%'")
	c.unrelatedCommit(ctx, "beside a hung application")
}

// migrate starts the agent of pg-b while ALTER TABLE waits for a prepared branch that only the agent can end.
func (c *chaos) migrate(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	app, agent, server := c.application(), c.children["pg-b"], c.servers[1]
	defer app.DB.Close()
	var altered sync.WaitGroup
	err := c.client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		if err := tx.Own(ctx, app, func(ctx context.Context, local *sql.Tx) error {
			_, err := local.ExecContext(ctx, "LOCK TABLE transfer IN ROW EXCLUSIVE MODE")
			return err
		}, assent.Exclusive("note/"+tx.ID())); err != nil {
			return err
		}
		agent.kill()
		altered.Go(func() {
			if err := server.SQL(ctx, "postgres", "ALTER TABLE transfer ADD COLUMN migrated int", "ALTER TABLE transfer DROP COLUMN migrated"); err != nil {
				c.t.Errorf("the migration: %v", err)
			}
		})
		c.awaitRow(ctx, server, "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'ALTER TABLE%'")
		agent.start(c.t, c.binary)
		return nil
	}, assent.WithTries(1), assent.WithTimeout(patience), assent.WithIdleTimeout(patience))
	if err != nil {
		c.t.Errorf("the transaction that the migration waits for: %v", err)
	}
	altered.Wait()
	c.unrelatedCommit(ctx, "after a migration")
}
