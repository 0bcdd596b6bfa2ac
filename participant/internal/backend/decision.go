package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// DecisionTable is one database's access to the rows of local commits; see package localcommit. A transaction has at
// most one row. The row says yes if it is the application's mark, and no if a check has inserted it.
type DecisionTable struct {
	Action string
	// Confirm returns the committed rows of the given transactions. It returns only when the rows are durable, both on
	// the server from which they were read and on that server's standbys. Confirm takes one round trip, and does not
	// wait for any open local transaction.
	Confirm func(ctx context.Context, query agentlink.Query, transactions []string) (Marks, error)
	// Refuse inserts a row that says no, unless the transaction already has a row. If an application has inserted the
	// mark but not committed yet, Refuse soon fails with a lock timeout.
	Refuse func(ctx context.Context, tx *sql.Tx, transaction string) (inserted bool, err error)
	// Committed is a query that takes evidence.MaxBranches ids, and selects the ids whose rows say yes.
	Committed string
	// CommittedAfter selects the ids and scopes of the rows that say yes, in order. It takes an id and a limit.
	CommittedAfter string
	// Complete, if set, is a query that selects one value. The query fails while a dump is loading the table.
	Complete string
}

// Marks has an entry for each transaction that has a row. The value is true if the row says yes.
type Marks map[string]bool

// decisionDriver is the Driver of a database that has an agent.
type decisionDriver interface{ DecisionTable() DecisionTable }

// readLocalCommits adds the rows of the requested local commits to found. ids are the arguments of Committed.
func (b *Backend) readLocalCommits(ctx context.Context, s store.Querier, ids []any, found map[evidence.Branch]outcome.Row) error {
	driver, ok := b.Driver.(decisionDriver)
	if !ok {
		return nil
	}
	table := driver.DecisionTable()
	if err := table.checkComplete(ctx, s); err != nil {
		return err
	}
	key := evidence.Branch{Branch: evidence.LocalCommit}
	return store.ForEachRow(ctx, s, table.Committed, ids, []any{&key.Transaction}, func() {
		found[key] = outcome.Row{State: outcome.Committed}
	})
}

// listMarks returns evidence.Report.Marks.
func (b *Backend) listMarks(ctx context.Context, s store.Querier, after string) ([]evidence.Mark, error) {
	driver, ok := b.Driver.(decisionDriver)
	if !ok {
		return nil, nil
	}
	table := driver.DecisionTable()
	if err := table.checkComplete(ctx, s); err != nil {
		return nil, err
	}
	marks := []evidence.Mark{}
	var m evidence.Mark
	err := store.ForEachRow(ctx, s, table.CommittedAfter, []any{after, evidence.MaxMarks}, []any{&m.Transaction, &m.Scope}, func() {
		marks = append(marks, m)
	})
	if err != nil {
		return nil, fmt.Errorf("list marks: %w", err)
	}
	return marks, nil
}

func (t *DecisionTable) checkComplete(ctx context.Context, s store.Querier) error {
	if t.Complete == "" {
		return nil
	}
	return s.QueryRowContext(ctx, t.Complete).Scan(new(sql.NullString))
}

// Checker checks local commits. It is safe for concurrent use.
//
//	the group's lookup ──► a row ──► its result
//	        │ none                        ▲
//	        └─► alone: insert a no ───────┴── the next group's lookup
//	                 └─► open, or forgotten
//
// Every yes and no comes from a lookup, so the server that shows a row also confirms that the row is durable.
type Checker struct {
	b      *Backend
	table  DecisionTable
	groups checkGroups
	noted  atomic.Bool // store.MarksRow is stored, or about to be
}

// NewChecker returns the checker of an SQL agent whose backend for actions is b.
func (b *Backend) NewChecker(query agentlink.Query) *Checker {
	c := &Checker{b: b, table: b.Driver.(decisionDriver).DecisionTable()}
	c.groups.lookUp = func(ctx context.Context, transactions []string) (marks Marks, err error) {
		err = b.DB.Retry(ctx, b.Bookkeeping.MaxAttempts, func() (err error) {
			marks, err = c.table.Confirm(ctx, query, transactions)
			return err
		})
		return marks, err
	}
	return c
}

// Check returns what a transaction's row says. If the transaction has no row, Check inserts a row that says no.
func (c *Checker) Check(ctx context.Context, transaction string, request localcommit.Request) (localcommit.Result, error) {
	result, err := c.check(ctx, transaction, request.Joint)
	if result == localcommit.Committed && request.Probe {
		// Joint commits run no check, so no later call may come that would store the note.
		err = c.storeNote(ctx)
	} else if result == localcommit.Committed {
		c.noteMarks(ctx)
	}
	return result, err
}

func (c *Checker) check(ctx context.Context, transaction string, joint bool) (localcommit.Result, error) {
	if result, err := c.confirm(ctx, transaction); !errors.Is(err, store.ErrUnconfirmed) {
		return result, err
	}
	if result, err := c.refuse(ctx, transaction, joint); err != nil || result != "" {
		return result, err
	}
	return c.confirm(ctx, transaction) // the client may have committed meanwhile
}

// confirm returns what the transaction's row says, once the row is durable. It returns store.ErrUnconfirmed
// if there is no row.
func (c *Checker) confirm(ctx context.Context, transaction string) (localcommit.Result, error) {
	marks, err := c.groups.find(ctx, transaction)
	switch committed, found := marks[transaction]; {
	case err != nil:
		return "", err
	case !found:
		return "", store.ErrUnconfirmed
	case committed:
		return localcommit.Committed, nil
	}
	return localcommit.RolledBack, nil
}

// noteMarks records that the service has marks. The note is stored beside the identity, because a dump of one schema
// may have the identity but omit the table of marks. Without the note, an empty table of marks would make committed
// transactions look lost or rolled back.
func (c *Checker) noteMarks(ctx context.Context) {
	if c.noted.Swap(true) {
		return
	}
	if err := c.storeNote(ctx); err != nil {
		c.noted.Store(false)
		c.b.Log.Debug("the next check will try again", "error", err)
	}
}

func (c *Checker) storeNote(ctx context.Context) error {
	return c.b.Write(ctx, "record that there are marks", c.b.Queries.InsertForgotten, store.MarksRow, c.b.FirstScope, c.b.Service)
}

// refuse tries to insert a row that says no. The result is Open if an uncommitted mark is in the way, and Forgotten if
// the id is below the watermark. The result is empty if the transaction now has a row, even one that another call inserted.
//
// The watermark does not apply to a joint commit, whose mark stays for as long as any of its branches is prepared.
func (c *Checker) refuse(ctx context.Context, transaction string, joint bool) (result localcommit.Result, err error) {
	b := c.b
	err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (commit bool, err error) {
		inserted, err := c.table.Refuse(ctx, tx, transaction)
		if b.Dialect.LockTimeout(err) {
			result = localcommit.Open
			return false, nil
		}
		if err != nil || !inserted {
			return false, err
		}
		if joint {
			return true, nil
		}
		var watermark sql.NullString
		err = tx.QueryRowContext(ctx, b.Queries.ReadForgottenAction, b.FirstScope, int64(protocol.RandA(transaction))).Scan(&watermark)
		if err != nil {
			return false, fmt.Errorf("read watermark: %w", err)
		}
		if transaction < watermark.String {
			result = localcommit.Forgotten
			return false, nil
		}
		return true, nil
	})
	return result, err
}
