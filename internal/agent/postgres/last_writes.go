package postgres

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// The prepare of an open branch often brings a few last writes. If the agent need not look at their results, they wait in
// the connection's queue, and share the round trip of PREPARE TRANSACTION. The server skips that command if one of them fails.
// A statement with an expectation cannot wait there, because nothing unchecked may be prepared.

// queueLastWrites queues the statements of operations[first:] if all of them qualify, and reports whether it has. It counts
// the vote once they have run.
func (w *worker) queueLastWrites(ctx context.Context, tx *sql.Tx, operations []*sqlagent.Operation, first int) (queued bool) {
	var writes []queuedCommand
	var last sqlagent.StatementError // the position of the last write
	for n, op := range operations[first:] {
		for i := range op.Statements {
			s := &op.Statements[i]
			args, _, err := w.lists.bind(s, false)
			if err != nil || s.Expect != nil || w.texts.get(textKey{s.SQL, -1}) == "" {
				return false
			}
			if len(writes) > 0 && dependsOnEncoding(s.SQL, args) {
				writes = append(writes, w.queuedEncodingCheck(tx, last))
			}
			last = sqlagent.StatementError{Operation: first + n, Statement: i}
			writes = append(writes, w.queuedWrite(tx, last, agentlink.Statement{SQL: s.SQL, Params: args}, nil))
		}
	}
	if len(writes) == 0 {
		return false
	}
	_ = withConn(ctx, tx, func(ctx context.Context, conn *pgx.Conn) error { // after an error, the executor reports it
		state := stateOf(conn.PgConn())
		if state.throughPooler { // the session must be cleaned up before the transaction ends
			return nil
		}
		if !w.schema.refreshed(ctx, conn.PgConn()).noFunctions {
			writes = append(writes, w.queuedEncodingCheck(tx, last))
		}
		writes[len(writes)-1].Then = func(agentlink.Response) { w.countVote(nil) }
		state.queue.commands = append(state.queue.commands, writes...)
		state.needsReset, queued = true, true
		w.metrics.batchesWithPrepare.Inc()
		return nil
	})
	return queued
}

// queuedEncodingCheck returns a command that fails if the encoding has changed, and then blames the statement at a position.
func (w *worker) queuedEncodingCheck(tx *sql.Tx, at sqlagent.StatementError) queuedCommand {
	return w.queuedWrite(tx, at, agentlink.Statement{SQL: checkEncoding}, errChangedEncoding)
}

// queuedWrite returns a command whose failure is classified like that of the statement at a position. If instead is not nil,
// it replaces the error of a failed assertion.
func (w *worker) queuedWrite(tx *sql.Tx, at sqlagent.StatementError, s agentlink.Statement, instead error) queuedCommand {
	return queuedCommand{Command: agentlink.Command{Statement: s}, explain: func(err error) error {
		if sqlState(err) == "" { // the connection is lost, so the branch may even be prepared
			return err
		}
		if at.Err = err; instead != nil && sqlState(err) == divisionByZero {
			at.Err = instead
		}
		err = w.classifyKnown(tx, &at)
		w.countVote(err)
		return err
	}}
}
