package postgres

import (
	"context"
	"errors"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// A group of declared changes sends its COMMIT with its work. The server skips whatever follows an error, so every check
// that the agent would make before the commit must be a statement that fails:
//
//	the check                        fails through
//	a statement's row count          a division by zero
//	one outcome row for each call    the same
//	the types of the arguments       a change of the prepared statement's result type

// checkedNote explains the error in the server's log.
const checkedNote = "/* Assent: a division by zero here is normal. It stops a commit if a change is refused. */ "

// checkedKey holds the inputs that determine the text of a checked statement.
type checkedKey struct {
	sql   string
	rows  int64
	types string // see sqlagent.Step.ArgumentTypes
}

// checkedTexts caches the texts. Only the running group uses it.
type checkedTexts map[checkedKey]string

// get returns the statement in a form that fails unless it changes or returns the number of rows.
func (texts checkedTexts) get(key checkedKey) string {
	text, known := texts[key]
	if known {
		return text
	}
	work, types := key.sql, ""
	if firstWord(work) != "SELECT" {
		work += "\nRETURNING 1"
	}
	if key.types != "" {
		types = ", " + key.types
	}
	text = checkedNote + "WITH assent_work AS (" + work + "\n) " +
		"SELECT 1 / (count(*) = " + strconv.FormatInt(key.rows, 10) + ")::int" + types + " FROM assent_work"
	texts[key] = text
	return text
}

var errUncheckable = errors.New("the server cannot check a statement")

// TryAndCommit implements sqlagent.CheckingTx.
func (tx *groupTx) TryAndCommit(
	ctx context.Context, rows []agentlink.Statement, work []*sqlagent.Work, closing []agentlink.Statement,
) error {
	callOf := make([]*sqlagent.Work, len(rows)) // nil for a statement that only configures the transaction
	calls := 0
	for i, s := range rows {
		if verb := firstWord(s.SQL); (verb == "INSERT" || verb == "UPDATE") && calls < len(work) {
			rows[i].SQL, callOf[i] = tx.checked.get(checkedKey{sql: s.SQL, rows: 1}), work[calls]
			calls++
		} else if verb != "SELECT" {
			return errUncheckable
		}
	}
	if calls != len(work) {
		return errUncheckable
	}
	bound, err := tx.prepareChecked(ctx, rows, work, closing)
	if err != nil {
		return tx.conclude(err)
	}
	worked := false
	err = tx.exchange(ctx, func(p *pgconn.Pipeline) {
		for _, s := range rows {
			tx.sendOwn(p, s.SQL, s.Params)
		}
		tx.sendWork(p, work, bound)
		tx.sendCommit(p, closing)
	}, func(p *pgconn.Pipeline) error {
		for _, w := range callOf {
			if _, err := skipResults(p, 1); err != nil {
				if w != nil {
					w.Failed = true
				}
				return err
			}
		}
		if err := tx.readWork(p, work, readChecked); err != nil {
			return err
		}
		worked = true
		return tx.readCommit(p, closing)
	})
	// Only an error from the server proves that it has skipped the commit.
	if err != nil && (worked || sqlState(err) == "") {
		return lost(err)
	}
	return tx.conclude(err)
}

func readChecked(s *sqlagent.Statement, rows *pgconn.ResultReader, r *sqlagent.StatementResult) error {
	_, err := rows.Close()
	r.RowCount = *s.Expect.Rows
	return err
}

// prepareChecked prepares all that is new to the session, and returns the checked form of each of the steps' statements.
func (tx *groupTx) prepareChecked(
	ctx context.Context, rows []agentlink.Statement, work []*sqlagent.Work, closing []agentlink.Statement,
) (bound []boundStatement, err error) {
	for _, own := range [][]agentlink.Statement{rows, closing} {
		if err := tx.prepareOwn(ctx, own); err != nil {
			return nil, err
		}
	}
	for _, w := range work {
		for _, step := range w.Steps {
			for i := range step.Statements {
				s, err := tx.bindChecked(ctx, step.Statements[i], step.ArgumentTypes)
				if err != nil { // not wrapped: Try may be able to run the statement
					return nil, errors.Join(lostOrBlocked(err), errors.New(err.Error()))
				}
				bound = append(bound, s)
			}
		}
	}
	return bound, nil
}

func (tx *groupTx) bindChecked(ctx context.Context, s sqlagent.Statement, types string) (boundStatement, error) {
	if s.Expect == nil {
		return boundStatement{}, errUncheckable
	}
	text := tx.checked.get(checkedKey{s.SQL, *s.Expect.Rows, types})
	if tx.prepared[text] == nil {
		if err := checkText(&s); err != nil {
			return boundStatement{}, err
		}
	}
	s.SQL = text
	args, err := tx.prepareStatement(ctx, &s, true)
	return boundStatement{text, args, true}, err
}
