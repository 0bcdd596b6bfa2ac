package backend

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// With PostgreSQLPrepared and MySQLPrepared, an agent can keep a branch as a reservation instead of a prepared
// transaction. The branch's row then goes through the same states as the row of a Handler's branch, in ordinary local
// transactions at read committed. In place of the payloads, the row has a record from which any agent can end the
// branch.

// FinishRow is Driver.Finish for a branch that is not a prepared transaction. Such a branch is a reservation, has
// already ended, or never began. If the statement configure is not empty, it runs before a reservation's confirm or
// cancel.
func (b *Backend) FinishRow(ctx context.Context, c *Call, configure string) (result string, err error) {
	apply, run := b.endRow, b.Reservations.End
	if c.repair != nil {
		apply, run = b.repairRow, c.repair.end
	}
	end := func(tx *sql.Tx, operations []json.RawMessage) error {
		if run == nil {
			return store.ErrRaced // the branch was prepared concurrently
		}
		if !isReservation(operations) {
			return protocol.Known(errors.New("the branch belongs to a service with a Handler, which must end it"))
		}
		if err := exec(ctx, tx, "configure the local transaction", configure); err != nil {
			return err
		}
		err := b.RunWork(ctx, tx, func() error { return run(ctx, tx, c.Kind, recordOf(operations)) })
		if err != nil && !b.Dialect.Retryable(err) {
			// The error is deliberately not wrapped. Otherwise a lock timeout in the work could be taken for a lock
			// timeout on the branch's row, and a refusal could be taken for a vote.
			err = protocol.Known(errors.New(err.Error()))
		}
		return err
	}
	err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (write bool, err error) {
		result, write, err = apply(ctx, tx, c, end)
		return write, err
	})
	if err == nil && result == outcome.Unknown {
		// The caller may have looked for the prepared transaction on a former primary, which had committed it.
		if prepared, err := b.IsPrepared(ctx, c); err != nil || prepared {
			return "", cmp.Or(err, store.ErrUnconfirmed)
		}
	}
	return result, err
}

// Member is a call in a group.
type Member agentlink.Member[Call]

// Transition is what a decision does to its row.
type Transition struct {
	From, To string
	Term     int64
}

// Transition returns the state in which a commit or rollback expects the branch's row, and the state in which it leaves
// the row. A statement can then update the row without reading the row first.
func (m Member) Transition() Transition {
	from := outcome.Prepared
	if m.WasRefused && m.Call.Kind == outcome.Rollback {
		from = outcome.Refused
	}
	step, _ := outcome.Next(outcome.Row{State: from}, m.Call.Call) // the statement checks the stamp
	return Transition{from, step.Row.State, int64(m.Call.Term)}
}

// WithReservations adds the reservations to a page of prepared transactions. Both lists cover the whole database.
func (b *Backend) WithReservations(ctx context.Context, page []InDoubt, after protocol.BranchKey, limit int) ([]InDoubt, error) {
	for i := range page {
		page[i].HoldsLocks = true
	}
	if b.Reservations.End == nil {
		return page, nil
	}
	// marked is false if the database has never had reservations, which saves a scan of the outcome table.
	var marked bool
	err := b.DB.OnServer(ctx, func(conn *sql.Conn) error {
		if err := b.CheckComplete(ctx, conn); err != nil {
			return err
		}
		return conn.QueryRowContext(ctx,
			fmt.Sprintf(`SELECT count(*) > 0 FROM assent_watermark WHERE shards = %d`, store.ReservationsRow)).Scan(&marked)
	})
	if err != nil || !marked {
		return page, err
	}
	query := strings.Replace(b.Queries.InDoubt, "WHERE", "WHERE "+store.IsReservation+" AND", 1)
	reserved, err := b.preparedRows(ctx, query, after.Transaction, after.Transaction, after.Branch, 0, int64(math.MaxInt64), limit)
	return PageAfter(append(page, reserved...), after, limit), err
}

// A definition is stored in the outcome table, so that definitions need no other table or privilege. A definition's key
// sorts after every transaction id, so no version of Assent deletes the row as forgotten.
func definitionKey(version string) *Call {
	return &Call{BranchKey: protocol.BranchKey{Transaction: "op:" + version}, Home: protocol.Home{Shards: 1}}
}

// StoreDefinition stores the definition of an operation, to which the records of many reservations refer. It keeps the
// stored definition if that version exists already. A version has at most 32 bytes. Call StoreDefinition before the
// first reservation, because InDoubt lists no reservations until a definition has been stored.
func (b *Backend) StoreDefinition(ctx context.Context, version string, definition json.RawMessage) error {
	err := b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
		r := store.Row{Row: outcome.Row{State: outcome.ReadOnly}, Operations: []json.RawMessage{definition}}
		_, err := b.insertRow(ctx, tx, definitionKey(version), r)
		if err == nil {
			_, err = tx.ExecContext(ctx, b.Queries.InsertForgotten, store.ReservationsRow, 0, "")
		}
		return true, err
	})
	if err != nil {
		return fmt.Errorf("store the definition of an operation: %w", err)
	}
	return nil
}

// Definition returns what StoreDefinition has stored.
func (b *Backend) Definition(ctx context.Context, tx *sql.Tx, version string) (json.RawMessage, error) {
	key := definitionKey(version)
	switch r, err := store.ReadRow(ctx, tx, b.Queries.Read, key.BranchKey); {
	case err != nil:
		return nil, err
	case len(r.Operations) != 1:
		return nil, fmt.Errorf("the row %s of assent_outcome, which has the statements, is missing: restore it", key.Transaction)
	default:
		return r.Operations[0], nil
	}
}

// PageAfter returns the first branches of list that follow the given one, in order. It modifies list.
func PageAfter(list []InDoubt, after protocol.BranchKey, limit int) []InDoubt {
	compare := func(a, b InDoubt) int {
		return cmp.Or(cmp.Compare(a.Transaction, b.Transaction), cmp.Compare(a.Branch, b.Branch))
	}
	list = slices.DeleteFunc(list, func(b InDoubt) bool {
		return compare(b, InDoubt{Transaction: after.Transaction, Branch: after.Branch}) <= 0
	})
	slices.SortFunc(list, compare)
	return list[:min(limit, len(list))]
}
