package backend

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/internal/sdk/testcluster"
	"github.com/assent-tx/assent/participant/internal/localtx"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/sqlite"
	"github.com/assent-tx/assent/participant/internal/store"
)

// Plain is the Driver for SQLite, and provides the defaults of the other drivers. It holds a prepared branch as a row.
type Plain struct{ B *Backend }

// ConnectPlain is the Connector of Plain.
func ConnectPlain(_ context.Context, b *Backend) (Driver, error) { return Plain{b}, nil }

func (d Plain) CheckServer(ctx context.Context) error            { return sqlite.Check(ctx, d.B.Pool) }
func (Plain) Start(context.Context) error                        { return nil }
func (Plain) CheckKeys(context.Context) error                    { return nil }
func (Plain) CheckComplete(context.Context, store.Querier) error { return nil }
func (Plain) Close()                                             {}
func (Plain) Beginner(*Call) localtx.BeginFunc                   { return nil }
func (Plain) CheckWork(context.Context, *sql.Tx) (string, error) { return "", nil }
func (Plain) Conflict(error) (string, bool)                      { return "", false }
func (Plain) Postpone(context.Context, *Call, error) error       { return nil }
func (Plain) Confirm(context.Context, *Call, string) error       { return nil }
func (Plain) Holds(protocol.BranchKey) bool                      { return false }
func (Plain) IsPrepared(context.Context, *Call) (bool, error)    { return false, nil }
func (Plain) HidesRow(*Call) bool                                { return false }
func (Plain) Stats() (held int, lost, changes uint64)            { return 0, 0, 0 }
func (Plain) Script(*Call) (agentlink.Script, bool)              { return agentlink.Script{}, false }
func (Plain) Prepared(*Call)                                     {}
func (Plain) CommitScript(protocol.BranchKey) (string, bool)     { return "", false }
func (Plain) AllowOwn(context.Context) error                     { return store.ErrNoOwnBranches }

func (Plain) VoteOnOwn(context.Context, Call) (Vote, bool, error) {
	return Vote{}, false, store.ErrNoOwnBranches
}

func (Plain) Repeat(context.Context, *Call, func() (Vote, error)) (Vote, bool, error) {
	return Vote{}, false, nil
}

func (d Plain) CreateTables(ctx context.Context, schema []string) error {
	return d.B.DB.CreateTables(ctx, schema)
}

func (d Plain) ForActions() *Backend {
	return d.B.ActionTable(d.B.Dialect, func(a Plain) Driver { return a })
}

func (d Plain) Insert(ctx context.Context, tx *sql.Tx, args []any) (claim Claim, err error) {
	err = tx.QueryRowContext(ctx, d.B.Queries.Insert, args...).Scan(&claim.LocalID, &claim.Durable)
	claim.Inserted, err = d.B.InsertResult(err, errors.Is(err, sql.ErrNoRows))
	return claim, err
}

func (d Plain) Claim(ctx context.Context, tx *sql.Tx, c *Call) (Claim, error) {
	claim, err := d.B.insertRow(ctx, tx, c, d.B.FirstRow(c))
	if claim.Inserted {
		claim.Forgotten, err = d.B.IsForgotten(ctx, tx, c)
	}
	return claim, err
}

func (Plain) ReadWatermark(ctx context.Context, tx *sql.Tx, query string, args []any) (watermark sql.NullString, err error) {
	err = tx.QueryRowContext(ctx, query, args...).Scan(&watermark)
	return watermark, err
}

func (d Plain) Remove(ctx context.Context, tx *sql.Tx, args []any) error {
	_, err := tx.ExecContext(ctx, d.B.Queries.Remove, args...)
	return err
}

func (d Plain) BeginWork(ctx context.Context, tx *sql.Tx, _ *Call) error {
	if !d.B.Guarded() {
		return nil
	}
	return exec(ctx, tx, "guard the local transaction", d.B.Dialect.CommitGuard)
}

func (d Plain) Conclude(ctx context.Context, tx *sql.Tx, c *Call, end Conclusion) (commit bool, err error) {
	b, r := d.B, &end.Row
	if !end.Open || !b.Dialect.SingleWriter { // Settle notices a missing row, but not one that another writer has replaced
		if err := b.CheckTxOpen(ctx, tx, c, end.Inserted); err != nil {
			return false, err
		}
	}
	if end.Open {
		err = b.Settle(ctx, tx, c, r)
	} else if end.Changed {
		results, _ := store.EncodeResults(r.Results) // the participant has validated them
		err = exec(ctx, tx, "record results", b.Queries.Vote, r.State, b.Dialect.List(results), r.ReasonColumn(), c.Transaction, c.Branch)
	}
	if err == nil && (end.Open || c.OnePhase) {
		// Detect now whether the commit would turn into a rollback. Such a commit would never yield a vote.
		err = exec(ctx, tx, "check the local transaction", b.Dialect.Probe)
	}
	return err == nil, err
}

func (d Plain) Finish(ctx context.Context, c *Call, handler EndFunc) (result string, err error) {
	b := d.B
	decided := Member{Call: c}.Transition().To
	work := func(tx *sql.Tx, operations []json.RawMessage) error {
		return b.RunGuarded(ctx, tx, c, decided, func() error { return handler(tx, operations) })
	}
	err = b.DB.Transact(ctx, b.Working, func(tx *sql.Tx) (write bool, err error) {
		end := work
		if b.Queries.Finish != "" {
			result, end = decided, raced
			if found, err := d.endPrepared(ctx, tx, c, decided, work); err != nil || found {
				return found, err
			}
		}
		result, write, err = b.endRow(ctx, tx, c, end)
		return write, err
	})
	if err == nil && result == outcome.Committed {
		err = b.AwaitDurable(ctx, c, result)
	}
	return result, err
}

// raced is the EndFunc for a row that became prepared just after endPrepared had looked for it. Its error makes the
// local transaction retry.
func raced(*sql.Tx, []json.RawMessage) error { return store.ErrRaced }

// endPrepared is the fast path of a decision: it moves a prepared row to state, and runs work. The statement is a
// write, so it takes the lock whether or not it finds a row.
func (d Plain) endPrepared(ctx context.Context, tx *sql.Tx, c *Call, state string, work EndFunc) (found bool, err error) {
	var encoded store.Bytes
	c.Durable = false // stays false for a repeated call, which finds no prepared row
	err = tx.QueryRowContext(ctx, d.B.Queries.Finish, state, int64(c.Term), c.Token, c.Token, time.Now().UnixMilli(),
		c.Transaction, c.Branch, int64(c.Term), c.Token, c.Token).Scan(&encoded, &c.Durable)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("update outcome row: %w", err)
	}
	operations, err := store.DecodeOperations(encoded)
	if err != nil {
		return false, err
	}
	return true, work(tx, operations)
}

func (d Plain) InDoubt(ctx context.Context, after protocol.BranchKey, limit int) ([]InDoubt, error) {
	if err := d.B.DB.OnServer(ctx, func(conn *sql.Conn) error { return d.B.CheckComplete(ctx, conn) }); err != nil {
		return nil, err
	}
	first := d.B.FirstScope
	return d.B.preparedRows(ctx, d.B.Queries.InDoubt, after.Transaction, after.Transaction, after.Branch, first, first+1<<scopeBits-1, limit)
}

// preparedRows runs a form of Queries.InDoubt.
func (b *Backend) preparedRows(ctx context.Context, query string, args ...any) ([]InDoubt, error) {
	var list []InDoubt
	err := b.scan(ctx, func(q store.Querier) error {
		b.indexIfNeeded(ctx, q, true)
		list = nil // discard rows read over a connection that broke
		var row InDoubt
		var head store.Bytes
		return store.ForEachRow(ctx, q, query, args, []any{&row.Transaction, &row.Branch, &row.SinceMs, &row.Cluster, &head}, func() {
			row.AgeMs, row.DecidedBy = AgeMs(row.SinceMs), store.DeciderOfRecord(head)
			list = append(list, row)
		})
	})
	if err != nil {
		return nil, fmt.Errorf("list in-doubt branches: %w", err)
	}
	return list, nil
}

// AgeMs is the time since a Unix time in milliseconds, by this process's clock.
func AgeMs(sinceMs int64) int64 { return max(time.Now().UnixMilli()-sinceMs, 0) }

// Bind protects against a node that starts on an empty volume. Such a node founds a new cluster, which lacks the old
// cluster's decisions and idempotency keys, and would run a repeated request again.
//
// A coordinator names its cluster in every call, so a call without one is the program's own.
func (d Plain) Bind(ctx context.Context, cluster, _ string) error {
	if cluster == "" || testcluster.Is(cluster) {
		return nil
	}
	return d.B.bind(ctx, cluster)
}
