package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/agentlink"
)

// groupSettings restores the session's role, and sets a group's short timeouts. Work that exceeds them runs alone.
var groupSettings = fmt.Sprintf(`SELECT set_config('session_authorization', NULL, false), set_config('role', NULL, false), set_config('client_encoding', 'UTF8', false),
	set_config('lock_timeout', '50', true), set_config('statement_timeout', '200', true), set_config('idle_in_transaction_session_timeout', '%d', true)`,
	sqlagent.GroupIdleLimit.Milliseconds())

const (
	beginGroup       = `BEGIN ISOLATION LEVEL READ COMMITTED`
	resetSettings    = `RESET ALL`
	checkConstraints = `SET CONSTRAINTS ALL IMMEDIATE`
	deferConstraints = `SET CONSTRAINTS ALL DEFERRED`
	setSavepoint     = `SAVEPOINT assent_try`
	keepWork         = `RELEASE assent_try`
	undoWork         = `ROLLBACK TO assent_try`
	discardTemporary = `DISCARD TEMP`
	commitGroup      = `COMMIT`

	// groupStatements is the CustomData key for the statements that a session has prepared for groups.
	groupStatements = "assent group statements"
)

// groupTx implements sqlagent.GroupTx. Each Try is one pipeline behind a savepoint, and so is Commit.
type groupTx struct {
	conn       *pgx.Conn
	keyReaders *keyReaders
	prepared   map[string]*pgconn.StatementDescription // by text; without a name behind a pooler
	current    map[string]bool                         // the prepared statements that this transaction has found up to date
	pending    []string                                // statements that the next pipeline must begin with
}

// RunGroup implements sqlagent.Engine.
func (e *engine) RunGroup(ctx context.Context, f func(sqlagent.GroupTx) error) error {
	conn, err := e.groups.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	pg := conn.Conn().PgConn()
	if err := e.keyReaders.refresh(ctx, pg); err != nil {
		return err
	}
	tx := &groupTx{conn: conn.Conn(), keyReaders: &e.keyReaders, current: map[string]bool{}}
	tx.pending = []string{beginGroup, groupSettings, deferConstraints, setSavepoint}
	if tx.prepared, _ = pg.CustomData()[groupStatements].(map[string]*pgconn.StatementDescription); tx.prepared == nil {
		tx.prepared = map[string]*pgconn.StatementDescription{}
		pg.CustomData()[groupStatements] = tx.prepared
	}
	if err = f(tx); err != nil || len(tx.prepared) > maxTexts {
		drop(pg)
	}
	return err
}

func lost(cause error) error { return fmt.Errorf("%w: %w", sqlagent.ErrGroupLost, cause) }

// Lock implements sqlagent.GroupTx.
func (tx *groupTx) Lock(ctx context.Context, locks sqlagent.KeyLocks) error {
	if err := tx.prepare(ctx, lockKeys); err != nil {
		return err
	}
	return tx.conclude(tx.exchange(ctx, func(p *pgconn.Pipeline) {
		tx.sendOwn(p, lockKeys, lockArguments(locks))
	}, func(p *pgconn.Pipeline) error {
		_, err := skipResults(p, 1)
		return err
	}))
}

// Try implements sqlagent.GroupTx.
func (tx *groupTx) Try(ctx context.Context, rows []agentlink.Statement, work []*sqlagent.Work) error {
	return tx.conclude(tx.try(ctx, rows, work))
}

// conclude keeps or undoes what has followed the savepoint, and classifies its error.
func (tx *groupTx) conclude(err error) error {
	switch {
	case len(tx.pending) > 0: // nothing was sent
	case err == nil:
		tx.pending = []string{keepWork, setSavepoint}
	default:
		tx.pending = []string{undoWork}
	}
	var inStatement *sqlagent.StatementError
	switch state := sqlState(err); {
	case err == nil, errors.Is(err, sqlagent.ErrGroupLost):
		return err
	case tx.conn.IsClosed(), state == readOnlyTransaction, state == "0A000", strings.HasPrefix(state, "42"): // or a prepared statement is outdated
		return lost(err)
	case state == lockNotAvailable, state == canceled, state == deadlock:
		return fmt.Errorf("%w: %w", sqlagent.ErrBlocked, err)
	case errors.As(err, &inStatement) && (strings.HasPrefix(state, "23") || strings.HasPrefix(state, "P0")): // a constraint, or RAISE
		return sqlagent.No(sqlagent.ClassStatement, "%v", err)
	case sqlagent.VoteFor(err) != nil:
		return sqlagent.VoteFor(err)
	}
	return err
}

func (tx *groupTx) try(ctx context.Context, rows []agentlink.Statement, work []*sqlagent.Work) error {
	if err := tx.prepareOwn(ctx, rows); err != nil {
		return err
	}
	args, unverified, err := tx.prepareWork(ctx, work)
	if err != nil {
		return err
	}
	readsKeys := make([]bool, len(work))
	err = tx.exchange(ctx, func(p *pgconn.Pipeline) {
		for _, text := range unverified {
			p.SendPrepare("", text, nil)
		}
		for _, s := range rows {
			tx.sendOwn(p, s.SQL, s.Params)
		}
		for call, w := range work {
			readsKeys[call] = tx.keyReaders.mayRunIn(w.Steps)
			for n, step := range w.Steps {
				if readsKeys[call] && beginsPhase(w.Steps, n) {
					tx.sendOwn(p, forgetKeys, nil)
				}
				for i := range step.Statements {
					tx.send(p, step.Statements[i].SQL, args[0])
					args = args[1:]
				}
			}
			tx.sendAll(p, after(w))
		}
	}, func(p *pgconn.Pipeline) error {
		if err := tx.verify(p, unverified); err != nil {
			return err
		}
		if err := expectChanged(p, len(rows), len(work)); err != nil {
			return err
		}
		for call, w := range work {
			if err := readWork(p, w, readsKeys[call]); err != nil {
				return err
			}
		}
		return nil
	})
	for _, text := range unverified {
		tx.current[text] = err == nil // undoing the work releases the locks that keep the tables as they are
	}
	return err
}

// separators end one call's work as a commit would, so that the next begins as a new transaction would.
var separators = []string{checkConstraints, deferConstraints, resetSettings, groupSettings}

// after returns the statements that follow a call's work.
func after(w *sqlagent.Work) []string {
	if slices.ContainsFunc(w.Steps, func(step sqlagent.Step) bool { return len(step.Statements) > 0 }) {
		return separators
	}
	return nil
}

// prepareOwn prepares the SDK's statements, and those that every group runs.
func (tx *groupTx) prepareOwn(ctx context.Context, statements []agentlink.Statement) error {
	for _, text := range [...]string{beginGroup, checkConstraints, deferConstraints, resetSettings, groupSettings, setSavepoint, keepWork, discardTemporary, commitGroup} {
		if err := tx.prepare(ctx, text); err != nil {
			return err
		}
	}
	for _, s := range statements {
		if err := tx.prepare(ctx, s.SQL); err != nil {
			return err
		}
	}
	return nil
}

// prepareWork prepares the statements that are new to the session. It returns the arguments of each of the steps'
// statements, and the texts that this transaction has yet to verify.
func (tx *groupTx) prepareWork(ctx context.Context, work []*sqlagent.Work) (args [][][]byte, unverified []string, err error) {
	for _, w := range work {
		for _, step := range w.Steps {
			for i := range step.Statements {
				s := &step.Statements[i]
				values, err := tx.prepareStatement(ctx, s, step.Control)
				if err != nil { // not wrapped: it is no vote, because the branch may have an earlier one
					return nil, nil, errors.Join(lostOrBlocked(err), errors.New(err.Error()))
				}
				if args = append(args, values); !tx.current[s.SQL] && !slices.Contains(unverified, s.SQL) {
					unverified = append(unverified, s.SQL)
				}
			}
		}
	}
	return args, unverified, nil
}

// lostOrBlocked returns err if it concerns more than its statement, and otherwise nil.
func lostOrBlocked(err error) error {
	if errors.Is(err, sqlagent.ErrGroupLost) || sqlState(err) == lockNotAvailable {
		return err
	}
	return nil
}

func (tx *groupTx) prepareStatement(ctx context.Context, s *sqlagent.Statement, control bool) (args [][]byte, err error) {
	if tx.prepared[s.SQL] == nil {
		if err = checkText(s); err == nil || control {
			err = tx.prepare(ctx, s.SQL)
		}
	}
	if err == nil && slices.Contains(s.Lists, true) { // arguments may query the server
		err = tx.flush(ctx)
	}
	if err != nil {
		return nil, err
	}
	return arguments(ctx, tx.conn, s, tx.prepared[s.SQL].ParamOIDs)
}

func (tx *groupTx) prepare(ctx context.Context, text string) error {
	if tx.prepared[text] != nil {
		return nil
	}
	if err := tx.flush(ctx); err != nil { // the lock timeout must apply
		return err
	}
	name := ""
	if tx.conn.PgConn().CustomData()[throughPooler] == nil {
		name = statementName(text)
	}
	description, err := tx.conn.PgConn().Prepare(ctx, name, text, nil)
	if err == nil {
		tx.prepared[text] = description
	}
	return err
}

// verify reads the fresh descriptions of prepared statements. One that was prepared before a column's type changed
// keeps the old type for its parameter, and could truncate a value.
func (tx *groupTx) verify(p *pgconn.Pipeline, texts []string) error {
	for _, text := range texts {
		result, err := p.GetResults()
		if err != nil {
			return err
		}
		if fresh, ok := result.(*pgconn.StatementDescription); !ok || !slices.Equal(fresh.ParamOIDs, tx.prepared[text].ParamOIDs) {
			return lost(errors.New("the type of a column has changed"))
		}
	}
	return nil
}

// expectChanged reads the results of the statements for the outcome rows.
func expectChanged(p *pgconn.Pipeline, statements, rows int) error {
	for range statements {
		tag, err := skipResults(p, 1)
		if err != nil {
			return err
		}
		rows -= int(tag.RowsAffected())
	}
	if rows != 0 {
		return sqlagent.ErrRowState
	}
	return nil
}

func readWork(p *pgconn.Pipeline, w *sqlagent.Work, readsKeys bool) (err error) {
	w.Results = make([]sqlagent.Result, len(w.Steps))
	for i := 0; i < len(w.Steps) && err == nil; i++ {
		if readsKeys && beginsPhase(w.Steps, i) {
			if _, err := skipResults(p, 1); err != nil {
				return err
			}
		}
		w.Results[i], err = w.Steps[i].Run(func(_ int, r *sqlagent.StatementResult) error {
			rows, err := nextResult(p)
			if err != nil {
				return err
			}
			return readResult(rows, r)
		})
	}
	if err == nil {
		_, err = skipResults(p, len(after(w)))
	}
	return err
}

// Commit implements sqlagent.GroupTx.
func (tx *groupTx) Commit(ctx context.Context, closing []agentlink.Statement) error {
	if err := tx.prepareOwn(ctx, closing); err != nil {
		return err
	}
	return tx.exchange(ctx, func(p *pgconn.Pipeline) {
		for _, s := range closing {
			tx.sendOwn(p, s.SQL, s.Params)
		}
		tx.sendAll(p, []string{discardTemporary, commitGroup})
	}, func(p *pgconn.Pipeline) error {
		tag, err := skipResults(p, len(closing)+2)
		if err == nil && (tag.String() != "COMMIT" || tx.conn.IsClosed()) { // see OnNotice in configureSessions
			return errors.New("the server did not confirm the commit")
		}
		return err
	})
}
