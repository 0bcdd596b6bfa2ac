package backend

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/store"
)

// repair accompanies a call through Driver.Finish.
type repair struct {
	outcome.Repair
	end    agentlink.End // replaces Reservations.End
	result string
}

// Repair ends a reservation as an operator has requested, and returns the result. Any other branch stays as it is.
func (b *Backend) Repair(ctx context.Context, c *Call, request outcome.Repair, end agentlink.End) (string, error) {
	var row *store.Row
	err := b.DB.OnPrimary(ctx, func(conn *sql.Conn) (err error) {
		row, err = store.ReadRow(ctx, conn, b.Queries.Read, c.BranchKey)
		return err
	})
	if err != nil {
		return "", err
	}
	if !isReservation(row.Operations) { // Finish would end a prepared transaction
		return outcome.NotReserved, nil
	}
	c.repair = &repair{Repair: request, end: end}
	if _, err := b.Finish(ctx, c, nil); err != nil {
		return "", err
	}
	return c.repair.result, nil
}

// ReadReservation calls read with the record of a reservation, in a local transaction that is then rolled back. If the
// branch is not a reservation, read is not called.
func (b *Backend) ReadReservation(ctx context.Context, c *Call, read func(*sql.Tx, json.RawMessage) error) error {
	return b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
		row, err := store.ReadRow(ctx, tx, b.Queries.Read, c.BranchKey)
		if err != nil || !isReservation(row.Operations) {
			return false, err
		}
		return false, read(tx, recordOf(row.Operations))
	})
}

// recordOf returns the agent's record in the operations of a reservation's row.
func recordOf(operations []json.RawMessage) json.RawMessage {
	return operations[0][len(store.RecordPrefix) : len(operations[0])-1]
}

func isReservation(operations []json.RawMessage) bool {
	return len(operations) == 1 && bytes.HasPrefix(operations[0], []byte(store.RecordPrefix))
}

// repairRow is endRow for a repair. The row's lock serializes the repair with a concurrent confirm or cancel.
func (b *Backend) repairRow(ctx context.Context, tx *sql.Tx, c *Call, work EndFunc) (state string, write bool, err error) {
	const purpose = "repair outcome row"
	row, err := store.ReadRow(ctx, tx, b.Queries.Lock, c.BranchKey)
	if err != nil {
		return "", false, err
	}
	step, result, err := c.repair.Next(row.Row, outcome.Stamp{Term: cmp.Or(c.Term, row.Term)}) // an agent's commands have no term
	if err != nil {
		return "", false, err
	}
	c.repair.result = result
	if step.Row == row.Row { // see update
		return step.Response.Value, true, exec(ctx, tx, purpose, b.Queries.Sync, c.Transaction, c.Branch)
	}
	row.Row = step.Row
	columns, err := row.Columns(b.Dialect.List)
	if err == nil {
		err = exec(ctx, tx, purpose, b.Queries.Settle, append(columns, c.Transaction, c.Branch)...)
	}
	if err == nil && step.Work {
		err = work(tx, row.Operations)
	}
	return step.Response.Value, true, err
}
