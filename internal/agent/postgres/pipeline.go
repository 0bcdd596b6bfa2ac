package postgres

import (
	"cmp"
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
func pipeline(ctx context.Context, tx *sql.Tx, commands ...agentlink.Command) (responses []agentlink.Response, err error) {
	err = withConn(ctx, tx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		pg := conn.PgConn()
		if q := &stateOf(pg).queue; len(commands) > 0 && commands[0].Leads {
			q.commands, commands = slices.Insert(q.commands, 0, queuedCommand{Command: commands[0]}), commands[1:]
		}
		first := newPipelineTrip(pg)
		defer first.free()
		leading := slices.IndexFunc(commands, first.keeps)
		if leading < 0 {
			leading = len(commands)
		}
		first.queue(commands[:leading])
		first.probe(commands[leading:])
		first.queue(commands[leading:])
		responses, err = first.collect(ctx)
		probeFailed := first.done == len(first.queued)+leading+1 && len(responses) == leading
		if !probeFailed || sqlState(err) != unknownStatement {
			return err
		}
		second := newPipelineTrip(pg)
		defer second.free()
		second.recoverFromProbe()
		second.queue(commands[leading:])
		rest, err := second.collect(ctx)
		responses = append(responses, rest...)
		return err
	})
	return responses, err
}

// pipelineTrip is a round trip that begins with the connection's queue.
type pipelineTrip struct {
	*roundTrip
	pg      *pgconn.PgConn
	pooled  bool
	queued  []queuedCommand
	parsed  map[string]string // what the round trip adds to sessionState.statements
	reports []bool            // for each statement after the queued ones, whether the caller gets its response

	explain func(error) error // ends the round trip's use of its context, and converts its error
}

func newPipelineTrip(pg *pgconn.PgConn) *pipelineTrip {
	t := &pipelineTrip{roundTrip: newTrip(), pg: pg, pooled: stateOf(pg).throughPooler, parsed: map[string]string{}}
	t.takeQueue()
	return t
}

func (t *pipelineTrip) keeps(c agentlink.Command) bool { return c.KeepPlan && !t.pooled }

// pipelineKey returns a command's key in sessionState.statements. It differs from the keys of preparedName, which would
// fail on a statement that a failed pipeline has left behind.
func pipelineKey(c agentlink.Command) string { return "pipeline " + c.SQL }

// queue adds commands whose responses the caller gets.
func (t *pipelineTrip) queue(commands []agentlink.Command) {
	for _, c := range commands {
		t.reports = append(t.reports, true)
		t.command(c)
	}
}

// command adds a command. Unlike preparedName, it parses a new statement only when the statement's turn comes, because the
// earlier commands may restore the role and the search path.
func (t *pipelineTrip) command(c agentlink.Command) {
	if !t.keeps(c) {
		t.unnamed(&c.Statement)
		return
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

// send starts the round trip, and reads the responses to the queued commands. The caller may then read further responses with
// next, and must call finish. If the queue has failed before, send sends nothing.
func (t *pipelineTrip) send(ctx context.Context) {
	t.end()
	connected, end := ctx, func(err error) error { return err }
	if t.pooled { // closing the connection would not stop the statement
		connected, end = cancelOnServer(ctx, t.pg)
	}
	q := &stateOf(t.pg).queue
	t.explain = func(err error) error {
		if err = cmp.Or(q.failure, end(err)); err != nil && ctx.Err() != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
		return err
	}
	t.err = cmp.Or(q.failure, t.err)
	t.start(connected, t.pg)
	if q.failure == nil {
		t.readQueued()
	}
}

// finish ends the round trip, and returns its error.
func (t *pipelineTrip) finish() error {
	t.onRow, t.onDescription = nil, nil
	err := t.explain(t.drain())
	if err == nil {
		maps.Copy(stateOf(t.pg).statements, t.parsed)
	}
	return err
}

// response is like next, but also returns the response.
func (t *pipelineTrip) response() (r agentlink.Response, ok bool) {
	t.onRow = func(values [][]byte) {
		r.Row = make([]string, len(values))
		for i, value := range values {
			r.Row[i] = string(value)
		}
	}
	ok = t.next()
	r.Tag = t.tag
	return r, ok
}

// collect runs the whole round trip, and returns the responses to the commands that were added with queue.
func (t *pipelineTrip) collect(ctx context.Context) (responses []agentlink.Response, err error) {
	t.send(ctx)
	for _, reported := range t.reports {
		if r, ok := t.response(); ok && reported {
			responses = append(responses, r)
		}
	}
	return responses, t.finish()
}
