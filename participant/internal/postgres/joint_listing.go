package postgres

import (
	"context"
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/joint"
)

// listJoint is one statement, so the server that lacks a branch is the one that waits for its standbys. A branch leaves
// pg_prepared_xacts only after its end is in the WAL, so the standbys then have that end too. replicated fails on a standby.
const listJoint = `SELECT p.gid FROM (SELECT count(*) FROM (` + replicated + `) locked) waited (locks)
	LEFT JOIN pg_prepared_xacts p ON p.database = current_database() AND starts_with(p.gid, $1)
	WHERE waited.locks >= 0 LIMIT $2`

// ListJoint lists the joint branches of all clusters and schemas in the database. It needs an agent's Query.
func (d driver) ListJoint(ctx context.Context, limit int) (names []string, err error) {
	guard := bind(`SELECT ` + completeGuard(hasIdentity(d.B), ownTables...))
	rows, err := d.B.Query(ctx, guard, bind(listJoint, joint.Prefix, strconv.Itoa(limit)))
	for _, row := range rows {
		if row[0] != nil { // the outer join makes the server evaluate replicated even if nothing is prepared
			names = append(names, string(row[0]))
		}
	}
	return names, err
}
