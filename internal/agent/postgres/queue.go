package postgres

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// A statement whose response is not needed yet can wait in its connection's queue, and share the next round trip. That is how
// BEGIN and the outcome row join a branch's first statements, and how its last writes join PREPARE TRANSACTION.
//
// A queued statement must run before every later one. The executor and pipelines therefore send the queue along, and all
// other uses of a transaction flush it first: onCleanSession does, and so does the driver in connector.go.

// commandQueue holds the statements of one transaction that have not been sent.
type commandQueue struct {
	commands []queuedCommand
	// failure keeps a caller that has missed the error from continuing without the statement. Without its BEGIN, a
	// statement would commit by itself. Without its savepoint, a rollback would return to an older one of the same name.
	failure error
}

type queuedCommand struct {
	agentlink.Command
	explain func(error) error // converts the command's error; may be nil
}

func (q *commandQueue) add(commands ...agentlink.Command) {
	for _, c := range commands {
		q.commands = append(q.commands, queuedCommand{Command: c})
	}
}

func (q *commandQueue) addTexts(texts ...string) {
	for _, text := range texts {
		q.add(agentlink.Command{Statement: agentlink.Statement{SQL: text}})
	}
}

// enqueue implements agentlink.Enqueue.
func enqueue(ctx context.Context, tx *sql.Tx, commands ...agentlink.Command) error {
	return withConn(ctx, tx, func(_ context.Context, conn *pgx.Conn) error {
		stateOf(conn.PgConn()).queue.add(commands...)
		return nil
	})
}

// flush sends the queue, unless it is empty.
func flush(ctx context.Context, pg *pgconn.PgConn) error {
	if q := &stateOf(pg).queue; len(q.commands) == 0 {
		return q.failure
	}
	t := newPipelineTrip(pg)
	defer t.free()
	t.send(ctx)
	return t.finish()
}

// takeQueue adds the queued commands to a new round trip.
func (t *pipelineTrip) takeQueue() {
	q := &stateOf(t.pg).queue
	t.queued, q.commands = q.commands, nil
	for _, c := range t.queued {
		t.command(c.Command)
	}
}

// readQueued reads the responses to the queued commands.
func (t *pipelineTrip) readQueued() {
	for _, c := range t.queued {
		response, ok := t.response()
		if !ok {
			t.failQueue(c)
			return
		}
		if c.Then != nil {
			c.Then(response)
		}
	}
}

func (t *pipelineTrip) failQueue(c queuedCommand) {
	err := t.failure
	if c.KeepPlan && sqlState(err) == unknownStatement { // a function has deallocated it, so sessionState.statements is wrong
		drop(t.pg)
	}
	if c.explain != nil {
		err = c.explain(err)
	}
	stateOf(t.pg).queue.failure = &agentlink.QueuedError{Err: err}
}
