package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// A user's function may run DEALLOCATE ALL. Using a lost statement would abort the transaction, and an open branch cannot
// run again. A pipeline therefore probes its prepared statements within a savepoint, after the last command that may run
// such a function:
//
//	leading commands   SAVEPOINT   Describe each statement   RELEASE   remaining commands
//
// If the probe fails, a second round trip rolls back to the savepoint, and prepares the statements again.

const (
	beginProbe = `SAVEPOINT assent_probe`
	undoProbe  = `ROLLBACK TO assent_probe`
	endProbe   = `RELEASE assent_probe`
)

// pipeline implements agentlink.Pipeline.
func pipeline(ctx context.Context, tx *sql.Tx, commands ...agentlink.Command) ([]agentlink.Response, error) {
	var responses []agentlink.Response
	err := onCleanSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		pg := conn.PgConn()
		first := newPipelineTrip(pg)
		defer first.free()
		leading := slices.IndexFunc(commands, first.keeps)
		if leading < 0 {
			leading = len(commands)
		}
		first.queue(commands[:leading])
		first.probe(commands[leading:])
		first.queue(commands[leading:])
		responses, err = first.send(ctx)
		if probeFailed := first.done == leading+1 && len(responses) == leading; !probeFailed || sqlState(err) != unknownStatement {
			return err
		}
		second := newPipelineTrip(pg)
		defer second.free()
		second.recoverFromProbe()
		second.queue(commands[leading:])
		rest, err := second.send(ctx)
		responses = append(responses, rest...)
		return err
	})
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return responses, err
}

// pipelineTrip is one round trip of a pipeline.
type pipelineTrip struct {
	*roundTrip
	pg      *pgconn.PgConn
	pooled  bool
	parsed  map[string]string // what the round trip adds to sessionState.statements
	reports []bool            // for each queued statement, whether the caller gets its response
}

func newPipelineTrip(pg *pgconn.PgConn) *pipelineTrip {
	return &pipelineTrip{roundTrip: newTrip(), pg: pg, pooled: stateOf(pg).throughPooler, parsed: map[string]string{}}
}

func (t *pipelineTrip) keeps(c agentlink.Command) bool { return c.KeepPlan && !t.pooled }

// pipelineKey returns a command's key in sessionState.statements. It differs from the keys of preparedName, which would
// fail on a statement that a failed pipeline has left behind.
func pipelineKey(c agentlink.Command) string { return "pipeline " + c.SQL }

// queue adds commands. Unlike preparedName, it parses a new statement only when the statement's turn comes, because the earlier
// commands may restore the role and the search path.
func (t *pipelineTrip) queue(commands []agentlink.Command) {
	for _, c := range commands {
		t.reports = append(t.reports, true)
		if !t.keeps(c) {
			t.unnamed(&c.Statement)
			continue
		}
		key := pipelineKey(c)
		name, known := stateOf(t.pg).statements[key]
		if !known {
			name = statementName(key)
			t.parsed[key] = name
			t.closeStatement(name) // a pipeline that failed may have parsed it
			t.put(&pgproto3.Parse{Name: name, Query: c.SQL})
		}
		t.prepared(name, c.Params)
	}
}

// probe queues the test whether the session still has the statements of the commands.
func (t *pipelineTrip) probe(commands []agentlink.Command) {
	if len(commands) == 0 {
		return
	}
	t.queueOwn(beginProbe)
	for _, c := range commands {
		if name, known := stateOf(t.pg).statements[pipelineKey(c)]; known {
			t.put(&pgproto3.Describe{ObjectType: 'S', Name: name})
		}
	}
	t.queueOwn(endProbe)
}

// recoverFromProbe queues the end of a failed probe. It also forgets all of the session's statements, including those of
// the fast path.
func (t *pipelineTrip) recoverFromProbe() {
	t.queueOwn(undoProbe)
	t.queueOwn(endProbe)
	known := stateOf(t.pg).statements
	for _, name := range known {
		t.closeStatement(name) // the function may have spared it
	}
	clear(known)
}

func (t *pipelineTrip) queueOwn(text string) {
	t.reports = append(t.reports, false)
	t.unnamed(&agentlink.Statement{SQL: text})
}

// closeStatement queues the removal of a prepared statement, which need not exist.
func (t *pipelineTrip) closeStatement(name string) {
	t.put(&pgproto3.Close{ObjectType: 'S', Name: name})
}

func (t *pipelineTrip) send(ctx context.Context) (responses []agentlink.Response, err error) {
	var row []string
	t.onRow = func(values [][]byte) {
		row = make([]string, len(values))
		for i, value := range values {
			row[i] = string(value)
		}
	}
	t.onDone = func(tag string) {
		if t.reports[t.done-1] {
			responses = append(responses, agentlink.Response{Tag: tag, Row: row})
		}
		row = nil
	}
	t.end()
	run := t.run
	if t.pooled { // closing the connection would not stop a deferred trigger
		run = t.runOrCancel
	}
	if _, err = run(ctx, t.pg); err == nil {
		maps.Copy(stateOf(t.pg).statements, t.parsed)
	}
	return responses, err
}
