package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/internal/sdk/pghandler"
)

const groupLockWait = 50 * time.Millisecond

// groupTimeouts are short. Work that exceeds them runs alone.
var groupTimeouts = fmt.Sprintf(`set_config('lock_timeout', '%d', true), set_config('statement_timeout', '200', true),
	set_config('idle_in_transaction_session_timeout', '%d', true)`, groupLockWait.Milliseconds(), sqlagent.GroupIdleLimit.Milliseconds())

var (
	checkGroupTimeout = pghandler.Check(pghandler.SinceBegin, groupLockWait)

	setTimeouts = configure(groupTimeouts)
	// groupSettings runs after resetSettings on a direct connection. It restores the role and the group's timeouts.
	groupSettings = configure(loginSettings, groupTimeouts)
)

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
	rollBackGroup    = `ROLLBACK`

	// logTransaction precedes the first savepoint. With wal_level = logical, a subtransaction that writes before
	// its parent has written overflows the snapshots of all standbys. This row lock counts as a write, and blocks
	// no other session.
	logTransaction = `SELECT FROM assent_watermark WHERE shards = 0 AND shard = 0 AND current_setting('wal_level') = 'logical'
		FOR KEY SHARE SKIP LOCKED`
)

// groupTx implements sqlagent.GroupTx. Each Try is one pipeline behind a savepoint, and so is Commit.
type groupTx struct {
	conn          *pgx.Conn
	facts         schemaFacts
	lift, barrier string   // see pghandler.Key
	reset         []string // the statements that restore the settings
	checked       checkedTexts
	prepared      map[string]*pgconn.StatementDescription // by text; without a name behind a pooler
	current       map[string]bool                         // the prepared statements that this transaction has found up to date
	pending       []string                                // statements that the next pipeline must begin with
	unmerged      bool                                    // a call has run its own statements, which may have run the user's functions

	// An optimistic transaction saves a round trip by sending lockKeys with its first work. If lockKeys fails,
	// nothing else has run.
	optimistic   bool
	pendingLocks sqlagent.KeyLocks
}

// RunGroup implements sqlagent.Engine.
func (e *engine) RunGroup(ctx context.Context, resets bool, f func(sqlagent.GroupTx) error) error {
	conn, err := e.groups.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	pg := conn.Conn().PgConn()
	prepared := stateOf(pg).groupStatements
	err = e.attemptGroup(ctx, groupTx{conn: conn.Conn(), prepared: prepared}, resets, f)
	e.schema.forgetIfOutdated(err)
	if err != nil || len(prepared) > maxTexts {
		drop(pg)
	}
	return err
}

// attemptGroup calls f with an optimistic copy of blank. If that attempt fails on its key locks, it calls f again with
// a copy that is not optimistic.
func (e *engine) attemptGroup(ctx context.Context, blank groupTx, resets bool, f func(sqlagent.GroupTx) error) error {
	pg := blank.conn.PgConn()
	if e.checked == nil || len(e.checked) > maxTexts {
		e.checked = checkedTexts{}
	}
	blank.facts, blank.reset, blank.checked = e.schema.refreshed(ctx, pg), directReset, e.checked
	key := pghandler.KeyOf(pg)
	blank.lift, blank.barrier = key.Lift(groupLockWait), key.Barrier()
	if !blank.facts.noHandlers {
		defer e.worker.Watcher.Watch(key, groupLockWait).Stop()
	}
	opening := []string{beginGroup, setTimeouts, logTransaction, setSavepoint}
	first := opening
	if pooled := stateOf(pg).shared; pooled != nil && resets {
		pooled.names.refresh(ctx, pg)
		restore, err := pooled.readSettings(ctx, pg, beginGroup+"; ", true)
		if err != nil {
			return err
		}
		blank.reset = []string{resetSettings, resetLogin, restore, setTimeouts}
		first = opening[1:]
	}
	attempt := func(optimistic bool, pending []string) error {
		tx := blank
		tx.current, tx.optimistic, tx.pending = map[string]bool{}, optimistic, slices.Clone(pending)
		if tx.facts.runsBlocks {
			return f(checkingTx{&tx})
		}
		return f(&tx)
	}
	err := attempt(true, first)
	if errors.Is(err, sqlagent.ErrKeyLocks) {
		// Roll back and begin in one pipeline, so that a pooler keeps the same server session.
		err = attempt(false, append([]string{rollBackGroup}, opening...))
	}
	return err
}

func lost(cause error) error { return fmt.Errorf("%w: %w", sqlagent.ErrGroupLost, cause) }

// Lock implements sqlagent.GroupTx.
func (tx *groupTx) Lock(ctx context.Context, locks sqlagent.KeyLocks) error {
	if err := tx.prepare(ctx, lockKeys); err != nil {
		return err
	}
	if tx.optimistic && slices.Contains(tx.pending, setTimeouts) && tx.pendingLocks == nil {
		tx.pending = slices.Insert(tx.pending, slices.Index(tx.pending, setSavepoint), lockKeys)
		tx.pendingLocks = locks
		return nil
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

// conclude queues the statements that keep or undo the work since the savepoint, depending on err. It also classifies err.
func (tx *groupTx) conclude(err error) error {
	switch {
	case len(tx.pending) > 0: // nothing was sent
	case err == nil:
		tx.pending = []string{keepWork, setSavepoint}
	default:
		tx.pending = []string{undoWork}
	}
	return tx.classify(err)
}

// classify converts the error of a request to the error that sqlagent.GroupTx specifies.
func (tx *groupTx) classify(err error) error {
	var inStatement *sqlagent.StatementError
	switch state := sqlState(err); {
	case err == nil, errors.Is(err, sqlagent.ErrGroupLost):
		return err
		// SQLSTATE 0A000 and class 42 can mean that a prepared statement is outdated.
	case tx.conn.IsClosed(), state == readOnlyTransaction, state == "0A000", strings.HasPrefix(state, "42"):
		return lost(err)
	case state == lockNotAvailable, state == canceled, state == deadlock:
		return fmt.Errorf("%w: %w", sqlagent.ErrBlocked, err)
	case errors.As(err, &inStatement) && (strings.HasPrefix(state, "23") || strings.HasPrefix(state, "P0")): // a constraint, or RAISE
		return sqlagent.NoFor(err)
	case sqlagent.VoteFor(err) != nil:
		return sqlagent.VoteFor(err)
	}
	return err
}

func (tx *groupTx) try(ctx context.Context, rows []agentlink.Statement, work []*sqlagent.Work) error {
	if err := tx.prepareOwn(ctx, rows); err != nil {
		return err
	}
	merged, rest := sqlagent.Merge(work)
	tx.unmerged = tx.unmerged || len(rest) > 0
	boundMerged, err := tx.bindMerged(ctx, merged)
	if err != nil {
		return err
	}
	bound, unverified, err := tx.prepareWork(ctx, rest)
	if err != nil {
		return err
	}
	err = tx.exchange(ctx, func(p *pgconn.Pipeline) {
		for _, text := range unverified {
			p.SendPrepare("", text, nil)
		}
		tx.sendOwn(p, saveAndUseKeys, nil)
		for _, s := range rows {
			tx.sendOwn(p, s.SQL, s.Params)
		}
		tx.sendBound(p, boundMerged)
		tx.sendOwn(p, restorePlanner, nil)
		for i, w := range rest {
			tx.sendBound(p, tx.separated(w, bound[i]))
		}
	}, func(p *pgconn.Pipeline) error {
		if err := tx.verify(p, unverified); err != nil {
			return err
		}
		if err := expectChanged(p, 1+len(rows), len(work)); err != nil {
			return err
		}
		if err := readMerged(p, merged); err != nil {
			return err
		}
		if _, err := skipResults(p, 1); err != nil {
			return err
		}
		return tx.readWork(p, rest)
	})
	for _, text := range unverified {
		tx.current[text] = err == nil // undoing the work releases the locks that keep the tables from being altered
	}
	return err
}

// separated returns the statements of a call, together with the statements that isolate it from other calls. bound has
// one entry for each statement of the call's steps.
func (tx *groupTx) separated(w *sqlagent.Work, bound []boundStatement) (all []boundStatement) {
	add := func(texts ...string) {
		for _, text := range texts {
			all = append(all, boundStatement{text: text})
		}
	}
	for n, step := range w.Steps {
		add(tx.beforeStep(w.Steps, n)...)
		for i := range step.Statements {
			avoids, allows := planningAround(step, i)
			if avoids {
				add(avoidScans)
			}
			all, bound = append(all, bound[0]), bound[1:]
			if allows {
				add(allowScans)
			}
		}
		add(tx.afterStep(step)...)
	}
	add(tx.after(w)...)
	return all
}

func (tx *groupTx) sendBound(p *pgconn.Pipeline, bound []boundStatement) {
	for _, s := range bound {
		if s.foreign {
			tx.send(p, s.text, s.args)
		} else {
			tx.sendOwn(p, s.text, s.args)
		}
	}
}

// boundStatement is a prepared statement with its arguments.
type boundStatement struct {
	text    string
	args    [][]byte
	foreign bool // a step's statement as written, whose result columns may change
	checked bool // the server checks its expectation, and that its types are current

	step     *sqlagent.Step // set only for a checked statement that is not merged
	position int            // in step
}

// prepareOwn prepares the SDK's statements, and those that every group runs.
func (tx *groupTx) prepareOwn(ctx context.Context, statements []agentlink.Statement) error {
	for _, text := range [...]string{
		beginGroup, setTimeouts, logTransaction, forgetKeys, checkConstraints, deferConstraints, resetSettings, groupSettings,
		setSavepoint, keepWork, discardTemporary, commitGroup, useKeys, saveAndUseKeys, restorePlanner, beginChecks, beginMerged,
		vetoCommit, resetUnlessIntact, avoidScans, allowScans, checkGroupTimeout, tx.lift, tx.barrier,
	} {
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

// prepareWork prepares the statements that are new to the session. It returns the statements of each
// Work, and the texts that this transaction has yet to verify.
func (tx *groupTx) prepareWork(ctx context.Context, work []*sqlagent.Work) (bound [][]boundStatement, unverified []string, err error) {
	bound = make([][]boundStatement, len(work))
	for n, w := range work {
		for _, step := range w.Steps {
			for i := range step.Statements {
				s := &step.Statements[i]
				values, err := tx.prepareStatement(ctx, s, step.Control)
				if err != nil {
					// err is not wrapped. It must not count as a vote, because the branch may have voted earlier.
					return nil, nil, errors.Join(lostOrBlocked(err), errors.New(err.Error()))
				}
				bound[n] = append(bound[n], boundStatement{text: s.SQL, args: values, foreign: true})
				if !step.Control && !tx.current[s.SQL] && !slices.Contains(unverified, s.SQL) {
					unverified = append(unverified, s.SQL)
				}
			}
		}
	}
	return bound, unverified, nil
}

// lostOrBlocked returns err if it means that the group is lost or that a lock was not available, and otherwise nil.
func lostOrBlocked(err error) error {
	if errors.Is(err, sqlagent.ErrGroupLost) || sqlState(err) == lockNotAvailable || sqlState(err) == canceled {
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
	if err == nil && slices.Contains(s.Lists, true) { // arguments, called below, may query the server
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
	if !stateOf(tx.conn.PgConn()).throughPooler {
		name = statementName(text)
	}
	description, err := tx.conn.PgConn().Prepare(ctx, name, text, nil)
	if err == nil {
		tx.prepared[text] = description
	}
	return err
}

// verify reads the fresh descriptions of prepared statements. A statement that was prepared before a column's type
// changed keeps the old type for its parameter, and could truncate a value.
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

// readWork reads the responses to the statements from groupTx.separated.
func (tx *groupTx) readWork(p *pgconn.Pipeline, work []*sqlagent.Work) error {
	for _, w := range work {
		if err := tx.readCall(p, w); err != nil {
			w.Failed = true
			return err
		}
	}
	return nil
}

func (tx *groupTx) readCall(p *pgconn.Pipeline, w *sqlagent.Work) (err error) {
	w.Results = make([]sqlagent.Result, len(w.Steps))
	for i := 0; i < len(w.Steps) && err == nil; i++ {
		if _, err := skipResults(p, len(tx.beforeStep(w.Steps, i))); err != nil {
			return err
		}
		w.Results[i], err = w.Steps[i].Run(func(statement int, r *sqlagent.StatementResult) error {
			return readStatement(p, w.Steps[i], statement, r)
		})
		if err == nil {
			_, err = skipResults(p, len(tx.afterStep(w.Steps[i])))
		}
	}
	if err == nil {
		_, err = skipResults(p, len(tx.after(w)))
	}
	return err
}

// readStatement reads the responses to a step's statement and to the settings around it.
func readStatement(p *pgconn.Pipeline, step sqlagent.Step, statement int, r *sqlagent.StatementResult) error {
	avoids, allows := planningAround(step, statement)
	if avoids {
		if _, err := skipResults(p, 1); err != nil {
			return err
		}
	}
	rows, err := nextResult(p)
	if err == nil {
		err = readResult(rows, r)
	}
	if err == nil && allows {
		_, err = skipResults(p, 1)
	}
	return err
}

// Commit implements sqlagent.GroupTx.
func (tx *groupTx) Commit(ctx context.Context, closing []agentlink.Statement) error {
	if err := tx.prepareOwn(ctx, closing); err != nil {
		return err
	}
	ending := []string{discardTemporary, commitGroup}
	if tx.unmerged {
		ending = append(tx.beforeCommit(), ending...)
	}
	return tx.exchange(ctx, func(p *pgconn.Pipeline) {
		tx.sendOwn(p, useKeys, nil)
		for _, s := range closing {
			tx.sendOwn(p, s.SQL, s.Params)
		}
		tx.sendAll(p, ending)
	}, func(p *pgconn.Pipeline) error {
		tag, err := skipResults(p, 1+len(closing)+len(ending))
		if err == nil && (tag.String() != "COMMIT" || tx.conn.IsClosed()) { // see OnNotice in configureSessions
			return errUnconfirmed
		}
		return err
	})
}

var errUnconfirmed = errors.New("the server did not confirm the commit")
