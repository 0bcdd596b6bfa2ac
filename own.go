package assent

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
)

// OwnDatabase is the application's own PostgreSQL database, whose local transactions can be branches of a
// distributed one; see Tx.Own. `assent agent postgres` must serve the same database with the same role.
type OwnDatabase struct {
	Service string // the agent's --service

	// DB needs a driver that accepts $n placeholders and whose errors have the method SQLState() string,
	// such as github.com/jackc/pgx/v5/stdlib or github.com/lib/pq.
	DB        *sql.DB
	Isolation sql.IsolationLevel // default: the database's
}

// ErrTablesMissing means that an own branch did not find the tables that the agent creates.
var ErrTablesMissing = errors.New("TABLES_MISSING: Assent's tables are missing from this database or its search path; a migration tool may have dropped them " +
	"(restore them, and exclude assent_* from your migrations: see docs/guides/migrations.md#if-the-tables-are-gone)")

var assentTable = regexp.MustCompile(`\bassent_(outcome|watermark|cluster)\b`)

// Own locks the keys, runs f in a local transaction of d, and prepares that. The work then commits or rolls
// back with tx, even if this process dies. Without keys, Own locks the whole service.
//
// f must do all its work through local, and must not end it: a commit fails. It may take other steps of tx.
// If f or its local transaction fails, tx can no longer commit. Own returns f's error unchanged.
//
// If the pool is bounded, make Own the first step and take the others in f. It then holds no key while it waits for a
// connection, which is a wait that the coordinator cannot see. After other steps, Own takes its keys first, as Join does.
//
// A transaction can have one own branch per service, and no other operation on that service.
func (tx *Tx) Own(ctx context.Context, d OwnDatabase, f func(ctx context.Context, local *sql.Tx) error, locks ...Lock) error {
	return tx.own(ctx, tx.nextStep(), d, f, locks)
}

type ownStep struct {
	stepID
	Operations []ownOperation `json:"operations"`
}

func newOwnStep(id stepID, service string, locks []Lock) ownStep {
	return ownStep{id, []ownOperation{{Service: service, When: "own", Locks: locks}}}
}

type ownOperation struct {
	Service string `json:"service"`
	When    string `json:"when"`
	Locks   []Lock `json:"locks,omitempty"`
}

var errMaybePrepared = errors.New("the local transaction may have been prepared")

// own follows the sequence in sdk/sql/README.md.
func (tx *Tx) own(ctx context.Context, id stepID, d OwnDatabase, f func(context.Context, *sql.Tx) error, locks []Lock) (err error) {
	if d.Service == "" || d.DB == nil {
		return errors.New("assent: OwnDatabase needs a Service and a DB")
	}
	failed := func(err error) error { return fmt.Errorf("assent: own branch of %s: %w", d.Service, err) }
	step, keysFirst := newOwnStep(id, d.Service, locks), tx.joinKey != "" || tx.step.Load() > 1
	var tickets []json.RawMessage
	if keysFirst {
		if tickets, err = tx.enlist(ctx, step, 1); err != nil {
			return err
		}
	}
	conn, release, err := tx.connect(ctx, d.DB, keysFirst)
	if err != nil {
		tx.end(failed(err)) // there may be no branch yet that would vote no
		return failed(err)
	}
	defer release()
	if !keysFirst {
		if tickets, err = tx.enlist(ctx, step, 1); err != nil {
			return err
		}
	}
	options := &sql.TxOptions{Isolation: d.Isolation}
	local, err := conn.BeginTx(ctx, options)
	if errors.Is(err, driver.ErrBadConn) { // conn is closed; unlike it, the pool skips broken connections
		local, err = d.DB.BeginTx(ctx, options)
	}
	if err != nil {
		return failed(err)
	}
	// This also runs if f panics, and before Run's rollback, which would wait for it. It does not affect prepared work.
	defer func() { _ = local.Rollback() }()
	if _, err := local.ExecContext(ctx, `SELECT assent_v1.enter_own($1)`, string(tickets[0])); err != nil {
		_ = local.Rollback()
		if sqlState(err) == "AS004" {
			return ErrAlreadyJoined
		}
		return failed(tx.explainEnter(ctx, err))
	}
	if err := f(ctx, local); err != nil {
		return err
	}
	prepare, err := seal(ctx, local)
	if err != nil {
		return failed(err)
	}
	// BEGIN gives the deferred rollback a transaction to end, so the connection returns to the pool clean.
	if _, err := local.ExecContext(ctx, prepare+"; BEGIN"); err != nil {
		if !isStatementError(err) {
			err = tx.left(fmt.Errorf("%w: %w", errMaybePrepared, err))
		}
		return failed(err)
	}
	return nil
}

// explainEnter adds the cause to an error of enter_own.
func (tx *Tx) explainEnter(ctx context.Context, err error) error {
	switch sqlState(err) {
	case "AS003": // the transaction has ended
		if t, unknown := tx.c.Get(ctx, tx.id); unknown == nil && t.Aborted() {
			err = tx.abortIn(t)
			tx.end(err)
		}
	case "AS005":
		if assentTable.MatchString(err.Error()) {
			return fmt.Errorf("%w: %w", ErrTablesMissing, err)
		}
	case "3F000", "42883": // no such schema or function
		return fmt.Errorf("%w; check that the agent uses this database, and that its log reports no failure to install the schema assent_v1", err)
	}
	return err
}

// seal ends the work, and returns the statement that prepares it.
func seal(ctx context.Context, local *sql.Tx) (prepare string, err error) {
	var text []byte
	switch err := local.QueryRowContext(ctx, `SELECT assent_v1.seal()`).Scan(&text); {
	case errors.Is(err, sql.ErrTxDone) && ctx.Err() == nil:
		return "", errors.New("the function ended its local transaction, so its work is lost: it must not call Commit or Rollback")
	case sqlState(err) == "25P02":
		return "", fmt.Errorf("the function ignored an SQL error, which aborted its local transaction: %w", err)
	case err != nil:
		return "", err
	}
	var reply struct{ Prepare string }
	err = json.Unmarshal(text, &reply)
	return reply.Prepare, err
}

// sqlState returns the SQLSTATE of an error, or "" if it did not come from the server.
func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// isStatementError reports whether the server rejected a statement, which then had no effect. After a lost
// connection, a cancellation, a shutdown or an internal failure, that is unknown.
func isStatementError(err error) bool {
	state := sqlState(err)
	if len(state) < 2 {
		return false
	}
	switch state[:2] {
	case "08", "25", "57", "58", "F0", "XX":
		return false
	}
	return true
}
