package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// jointXA implements agentlink.JointXA. The branch of a joint commit has no outcome row, so XA RECOVER is the only evidence of it.
type jointXA struct {
	d         *xaDriver
	qualifier string // as in a joint.XID
}

// JointXA returns nil on MariaDB, where a commit from another session can remove an XID without ending its branch. The clean-up
// would then delete a mark that the branch needs after the next restart.
func (d *xaDriver) JointXA() agentlink.JointXA {
	if d.server.MariaDB {
		return nil
	}
	return jointXA{d, strings.TrimSuffix(d.txs.Qualifier, ":")}
}

// Allow reads the row before it writes it, because every prepared branch has a shared lock on the row.
func (j jointXA) Allow(ctx context.Context) error {
	if _, err := j.recover(ctx); err != nil {
		return err
	}
	if stored, err := j.readRow(ctx); err != nil || strings.HasPrefix(stored, j.qualifier) {
		return err
	}
	value := j.qualifier + ":" + j.d.server.Variables["database"]
	return j.d.B.Write(ctx, "record the XID qualifier of joint commits",
		`INSERT INTO assent_watermark (shards, shard, forgotten) VALUES (?, 0, ?) ON DUPLICATE KEY UPDATE forgotten = ?`,
		store.JointQualifierRow, value, value)
}

// readRow returns what assent_v1_guard_xa reads, or "".
func (j jointXA) readRow(ctx context.Context) (value string, err error) {
	const query = `SELECT coalesce(max(forgotten), '') FROM assent_watermark WHERE shards = ? AND shard = 0`
	if err := j.d.B.Pool.QueryRowContext(ctx, query, store.JointQualifierRow).Scan(&value); err != nil {
		return "", fmt.Errorf("read the XID qualifier of joint commits: %w", err)
	}
	return value, nil
}

// Prepared succeeds without XA_RECOVER_ADMIN only if no agent has ever allowed branches in this database, or after
// joint.DisallowXA. The guard then rejects them all.
func (j jointXA) Prepared(ctx context.Context) ([]joint.XID, error) {
	xids, err := j.recover(ctx)
	if errors.Is(err, agentlink.ErrCannotRecover) {
		if stored, err := j.readRow(ctx); err != nil || !strings.HasPrefix(stored, j.qualifier) {
			return nil, err
		}
	}
	return xids, err
}

func (j jointXA) recover(ctx context.Context) (xids []joint.XID, err error) {
	err = j.d.B.DB.OnPrimary(ctx, func(conn *sql.Conn) error {
		xids = nil // the function may run again
		columns, visit := j.scanner(&xids)
		return store.ForEachRow(ctx, conn, `XA RECOVER`, nil, columns, visit)
	})
	return xids, explainJointRecover(err)
}

// Confirmed writes after XA RECOVER, in the same transaction. A branch leaves XA RECOVER only after its end is in the logs. So
// once that write has committed, the end of every branch that the listing lacks is durable, and on the replica.
func (j jointXA) Confirmed(ctx context.Context) (xids []joint.XID, err error) {
	t, err := j.d.server.begin(ctx, sql.LevelReadCommitted, j.d.B.MinIdle, "", j.d.server.guards.forCheck())
	if err != nil {
		return nil, err
	}
	defer func() { t.End(ctx, err) }()
	columns, visit := j.scanner(&xids)
	if err := t.readAndCommit(ctx, `XA RECOVER`, columns, visit, writeToLog); err != nil {
		return nil, explainJointRecover(err)
	}
	return xids, nil
}

// scanner is like XA.recoverScanner.
func (j jointXA) scanner(xids *[]joint.XID) (columns []any, visit func()) {
	var format int64
	var gtridBytes, bqualBytes int
	var data string
	return []any{&format, &gtridBytes, &bqualBytes, &data}, func() {
		xid, valid := joint.ParseXID(data)
		if valid && format == joint.XAFormat && gtridBytes == joint.GtridBytes && xid.Qualifier == j.qualifier {
			*xids = append(*xids, xid)
		}
	}
}

// explainJointRecover never hides an error, unlike xaDriver.explainRecover.
func explainJointRecover(err error) error {
	switch {
	case IsError(err, xaFatal):
		return protocol.Known(agentlink.ErrCannotRecover)
	case err != nil:
		return fmt.Errorf("list the branches of joint commits: %w", err)
	}
	return nil
}

// Finish need not wait for the replica. If a failover brings the branch back, its mark is still there, and the branch ends the
// same way again.
func (j jointXA) Finish(ctx context.Context, name joint.Name, commit bool) error {
	xid, statement := joint.XID{Name: name, Qualifier: j.qualifier}, "XA ROLLBACK"
	if commit {
		statement = "XA COMMIT"
	}
	err := j.d.B.DB.OnPrimary(ctx, func(conn *sql.Conn) error { // both statements would succeed on a replica
		_, err := conn.ExecContext(ctx, statement+" "+xid.Literal())
		return err
	})
	if IsError(err, xaUnknown, xaRolledBack) { // which is also the response for a branch that is attached to another session
		if xids, err := j.recover(ctx); err != nil || !slices.Contains(xids, xid) {
			return err
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", statement, err)
	}
	return nil
}
