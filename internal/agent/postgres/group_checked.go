package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// A group of declared changes sends its COMMIT with its work, so the server must make every check that the agent would.
// An error would stop the commit, but a refusal is normal and must not fill the server's log. Instead:
//
//  1. The transaction turns the setting assent.intact on.
//  2. A statement with an unexpected row count turns it off, and returns a row to say so.
//  3. The agent binds the COMMIT to a named portal.
//  4. Unless the setting is still on, vetoCommit replaces that portal with a harmless cursor.
//  5. The agent executes the portal, and its command tag shows which of the two has run.
//
// Whatever goes wrong on the way either turns the setting off or raises an error, after which the server skips the rest.
// A changed type of an argument is such an error, because it changes the result type of the prepared statement.
const (
	markIntact   = `set_config('assent.intact', 'on', true)`
	commitPortal = "assent_commit"
	vetoCommit   = `DO $$DECLARE portal refcursor; BEGIN
		IF pg_catalog.current_setting('assent.intact') <> 'on' THEN
			portal := '` + commitPortal + `'; CLOSE portal; OPEN portal FOR SELECT WHERE false;
		END IF; END$$`
	// resetUnlessIntact is like resetSettings, but preserves the value of assent.intact.
	resetUnlessIntact = `DO $$DECLARE intact text := pg_catalog.current_setting('assent.intact'); BEGIN
		RESET ALL; intact := pg_catalog.set_config('assent.intact', intact, true); END$$`
)

var (
	// beginChecks is for a request that has work which is not merged, and beginMerged for any other.
	beginChecks = configure(markIntact)
	beginMerged = configure(groupTimeouts, keySettings, markIntact)
)

// checkedKey holds the inputs that determine the text of a checked statement.
type checkedKey struct {
	sql   string
	rows  int64  // the expected row count, or eachElement or anyRows
	types string // see sqlagent.Step.ArgumentTypes
}

// eachElement expects a row for each element of the first argument. The statement returns the element's position.
const eachElement = -1

// anyRows expects nothing, so that only the types are checked.
const anyRows = -2

// checkedTexts caches the checked form of each statement. Only the running group uses it.
type checkedTexts map[checkedKey]string

// get returns the checked form of a statement. That form returns no row if the statement changes or returns the
// expected number of rows.
func (texts checkedTexts) get(key checkedKey) string {
	text, known := texts[key]
	if known {
		return text
	}
	work, found, rows, types := key.sql, "NULL", strconv.FormatInt(key.rows, 10), ""
	if key.rows == eachElement {
		found, rows = "array_to_string(array_agg(assent_position), ' ')", "cardinality($1)"
	} else if firstWord(work) != "SELECT" {
		work += "\nRETURNING 1"
	}
	if key.rows == anyRows {
		rows = "count(*)"
	}
	if key.types != "" {
		types = ", " + key.types
	}
	text = "WITH assent_work AS (" + work + "\n) SELECT " + found + ", set_config('assent.intact', 'off', true)" + types +
		" FROM assent_work HAVING count(*) <> " + rows
	texts[key] = text
	return text
}

var (
	errUncheckable = errors.New("the server cannot check a statement")
	errRowCount    = errors.New("a statement has an unexpected row count")
)

// checkingTx implements sqlagent.CheckingTx.
type checkingTx struct{ *groupTx }

// checkedRequest has the statements of TryAndCommit that precede the COMMIT and vetoCommit.
type checkedRequest struct {
	statements []requested
	work       int // the position of the first statement whose failure the transaction survives
	closing    int // the position just past the last such statement
}

// requested is a statement with the work to which it belongs, if any.
type requested struct {
	boundStatement
	merged *sqlagent.Merged
	work   *sqlagent.Work
}

func (r *checkedRequest) add(s requested) { r.statements = append(r.statements, s) }

func (r *checkedRequest) addTexts(texts ...string) {
	for _, text := range texts {
		r.add(requested{boundStatement: boundStatement{text: text}})
	}
}

// TryAndCommit implements sqlagent.CheckingTx.
func (tx checkingTx) TryAndCommit(
	ctx context.Context, rows []agentlink.Statement, work []*sqlagent.Work, closing []agentlink.Statement,
) error {
	merged, rest := sqlagent.Merge(work)
	body, err := tx.prepareChecked(ctx, rows, merged, rest, closing)
	if err != nil {
		return tx.conclude(err)
	}
	r, undo := &checkedRequest{}, []string{undoWork}
	switch {
	case len(rest) > 0:
		r.addTexts(tx.pending...)
		r.addTexts(beginChecks, saveAndUseKeys)
	case len(tx.pending) > 0 && tx.pending[0] == beginGroup:
		// Set no savepoint. Starting over after a failure is cheaper than a savepoint in every group.
		undo = append([]string{rollBackGroup}, tx.pending...)
		if r.addTexts(beginGroup, beginMerged); tx.pendingLocks != nil {
			r.addTexts(lockKeys)
		}
	default:
		r.addTexts(tx.pending...)
		r.addTexts(beginMerged)
	}
	r.work = len(r.statements)
	r.statements = append(r.statements, body...)
	r.closing = len(r.statements)
	if len(rest) > 0 {
		r.addTexts(discardTemporary, useKeys)
	}
	for _, s := range closing {
		r.add(requested{boundStatement: boundStatement{text: s.SQL, args: s.Params}})
	}
	if len(rest) > 0 {
		r.addTexts(tx.beforeCommit()...)
	}
	tx.pending = undo
	return tx.classify(tx.runChecked(ctx, r))
}

// runChecked returns nil once the transaction has committed.
func (tx checkingTx) runChecked(ctx context.Context, r *checkedRequest) error {
	t := newTrip()
	defer t.free()
	for _, s := range r.statements {
		if s.text == lockKeys {
			s.args = lockArguments(tx.pendingLocks)
		}
		t.prepared(tx.parsed(t, s.text), s.args)
	}
	t.put(&pgproto3.Bind{DestinationPortal: commitPortal, PreparedStatement: tx.parsed(t, commitGroup)})
	t.prepared(tx.parsed(t, vetoCommit), nil)
	t.put(&pgproto3.Execute{Portal: commitPortal})
	t.end()
	var missed error // only the first wrong row count matters, because it may have caused the others
	t.onRow = func(values [][]byte) {
		if missed == nil && t.done < r.closing && r.statements[t.done].checked {
			missed = r.statements[t.done].missed(values[0])
		}
	}
	tag, err := t.run(ctx, tx.conn.PgConn())
	switch {
	case tx.conn.IsClosed(): // see OnNotice in configureSessions
		return lost(cmp.Or(err, errUnconfirmed))
	case err == nil && tag == "COMMIT":
		return nil
	case err == nil:
		return cmp.Or(missed, errors.New("the work has reset the session's settings"))
	case t.done < r.work && r.statements[t.done].text == lockKeys:
		return lost(fmt.Errorf("%w: %w", sqlagent.ErrKeyLocks, err))
	case t.done < r.work, t.done >= r.closing, sqlState(err) == "":
		// Only an error from the server proves that the server has skipped the commit.
		return lost(err)
	case missed != nil:
		return missed
	}
	return r.statements[t.done].failed(err)
}

// parsed returns the name of a prepared statement. If the statement has no name, parsed queues the text as the
// unnamed statement.
func (tx checkingTx) parsed(t *roundTrip, text string) (name string) {
	if prepared := tx.prepared[text]; prepared != nil && prepared.Name != "" {
		return prepared.Name
	}
	t.put(&pgproto3.Parse{Query: text})
	return ""
}

// missed handles a checked statement that has reported an unexpected row count. It flags the statement's work, and
// returns the error.
func (s requested) missed(found []byte) error {
	if s.merged != nil {
		return s.merged.Skipped(positions(found))
	}
	return s.failed(errRowCount)
}

// failed is like missed, for a statement that has failed with err.
func (s requested) failed(err error) error {
	switch {
	case s.merged != nil:
		return s.merged.Failure(err)
	case s.work == nil:
		return err
	}
	s.work.Failed = true
	if s.step == nil {
		return err
	}
	return &sqlagent.StatementError{Operation: s.step.Index, Statement: s.position, Err: err}
}

// prepareChecked prepares the statements that are new to the session, and returns the statements for the outcome
// rows and the work.
func (tx checkingTx) prepareChecked(
	ctx context.Context, rows []agentlink.Statement, merged []*sqlagent.Merged, rest []*sqlagent.Work, closing []agentlink.Statement,
) (body []requested, err error) {
	if err := tx.prepareOwn(ctx, closing); err != nil {
		return nil, err
	}
	for _, s := range rows {
		bound := boundStatement{text: s.SQL, args: s.Params}
		if firstWord(s.SQL) != "INSERT" { // an INSERT needs no check: it adds all of its rows, or fails
			bound.text, bound.checked = tx.checked.get(checkedKey{sql: s.SQL + "\nRETURNING 0 AS assent_position", rows: eachElement}), true
		}
		if err := tx.prepare(ctx, bound.text); err != nil {
			return nil, err
		}
		body = append(body, requested{boundStatement: bound})
	}
	bound, err := tx.bindMerged(ctx, merged)
	if err != nil {
		return nil, err
	}
	for i, s := range merged {
		body = append(body, requested{boundStatement: bound[i], merged: s})
	}
	if len(rest) > 0 {
		body = append(body, requested{boundStatement: boundStatement{text: restorePlanner}})
	}
	for _, w := range rest {
		if bound, err = tx.bindChecked(ctx, w); err != nil { // not wrapped: Try may be able to run the statement
			return nil, errors.Join(lostOrBlocked(err), errors.New(err.Error()))
		}
		for _, s := range tx.separated(w, bound) {
			if s.text == resetSettings {
				s.text = resetUnlessIntact
			}
			body = append(body, requested{boundStatement: s, work: w})
		}
	}
	return body, nil
}

// bindChecked returns the checked form of each of the steps' statements.
func (tx checkingTx) bindChecked(ctx context.Context, w *sqlagent.Work) (bound []boundStatement, err error) {
	for n, step := range w.Steps {
		for i, s := range step.Statements {
			rows := int64(anyRows)
			if s.Expect != nil {
				rows = *s.Expect.Rows
			} else if !s.AnyRows {
				return nil, errUncheckable
			}
			text := tx.checked.get(checkedKey{s.SQL, rows, step.ArgumentTypes})
			if tx.prepared[text] == nil {
				if err := checkText(&s); err != nil {
					return nil, err
				}
			}
			s.SQL = text
			args, err := tx.prepareStatement(ctx, &s, true)
			if err != nil {
				return nil, err
			}
			bound = append(bound, boundStatement{text: text, args: args, checked: true, step: &w.Steps[n], position: i})
		}
	}
	return bound, nil
}
