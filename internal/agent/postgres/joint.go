package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/joint"
)

var _ agent.JointDatabase = (*database)(nil)

var errJointOnStandby = errors.New("the server is a standby, or read-only")

// listJoint returns at least one row, so that a standby is recognized even if it shows no branch. The server's
// max_prepared_transactions limits the result.
const listJoint = `SELECT ` + readOnlyCondition + `, p.gid, (extract(epoch FROM clock_timestamp() - p.prepared) * 1000)::bigint
	FROM (SELECT) one LEFT JOIN pg_prepared_xacts p ON p.database = current_database() AND starts_with(p.gid, '` + joint.Prefix + `')`

// JointBranches implements agent.JointDatabase.
func (d *database) JointBranches(ctx context.Context) (branches []joint.Branch, err error) {
	rows, err := d.db.QueryContext(ctx, listJoint)
	if err != nil {
		return nil, fmt.Errorf("list the branches of joint commits: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var readOnly bool
		var gid sql.NullString
		var ageMs sql.NullInt64
		if err := rows.Scan(&readOnly, &gid, &ageMs); err != nil {
			return nil, err
		}
		if readOnly {
			d.pool.Reset() // new sessions look for the primary
			return nil, errJointOnStandby
		}
		if name, ok := joint.ParseName(gid.String); ok {
			branches = append(branches, joint.Branch{Name: name, Age: time.Duration(max(ageMs.Int64, 0)) * time.Millisecond})
		}
	}
	return branches, rows.Err()
}

// FinishJoint implements agent.JointDatabase. It need not wait for the standbys: if a failover brings the branch back, its
// mark is still there, and the branch ends the same way again.
func (d *database) FinishJoint(ctx context.Context, name joint.Name, commit bool) error {
	const undefinedObject = "42704"
	statement := "ROLLBACK PREPARED"
	if commit {
		statement = "COMMIT PREPARED"
	}
	_, err := d.db.ExecContext(ctx, statement+" '"+name.String()+"'")
	if err == nil || sqlState(err) == undefinedObject {
		return nil
	}
	d.resetPoolOnStandby(err)
	return fmt.Errorf("%s: %w", statement, err)
}
