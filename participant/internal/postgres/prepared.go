package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

const (
	gidPrefix      = "assent:"
	gidDigestBytes = 16 // hex digits of the digest in a gid
)

// clusterPrefix returns what the gids of a cluster's branches begin with.
func clusterPrefix(cluster string) string { return gidPrefix + cluster + ":" }

// branchPrefix returns the gid without the digest, which commit and rollback calls do not carry.
func branchPrefix(cluster string, key protocol.BranchKey) string {
	return clusterPrefix(cluster) + key.Transaction + ":" + strconv.FormatUint(uint64(key.Branch), 10) + ":"
}

// gidOf returns the name of a branch's prepared transaction.
func gidOf(c *backend.Call) string {
	return branchPrefix(c.Cluster, c.BranchKey) + c.Digest[:min(gidDigestBytes, len(c.Digest))]
}

// parseGID parses a gid. It accepts only what gidOf can produce, because gids are embedded in statements.
func parseGID(gid string) (transaction string, branch uint32, ours bool) {
	parts := strings.Split(gid, ":")
	if len(parts) != 5 || parts[0]+":" != gidPrefix || !protocol.ValidCluster(parts[1]) || !protocol.ValidID(parts[2]) {
		return "", 0, false
	}
	number, err := strconv.ParseUint(parts[3], 10, 32)
	if err != nil || strconv.FormatUint(number, 10) != parts[3] ||
		len(parts[4]) != gidDigestBytes || strings.Trim(parts[4], "0123456789abcdef") != "" {
		return "", 0, false
	}
	return parts[2], uint32(number), true
}

// preparedBranch is a branch that is listed in pg_prepared_xacts.
type preparedBranch struct {
	backend.InDoubt
	GID string
}

// list returns this database's branches whose gid begins with prefix. There are at most max_prepared_transactions.
func (d *preparedDriver) list(ctx context.Context, prefix string) (list []preparedBranch, err error) {
	const query = `SELECT gid, (extract(epoch FROM prepared) * 1000)::bigint,
			greatest((extract(epoch FROM clock_timestamp() - prepared) * 1000)::bigint, 0) FROM pg_prepared_xacts
			WHERE database = current_database() AND starts_with(gid, $1)`
	err = d.B.DB.OnPrimary(ctx, func(conn *sql.Conn) error {
		list = nil // discard rows read over a connection that broke
		var row preparedBranch
		return store.ForEachRow(ctx, conn, query, []any{prefix}, []any{&row.GID, &row.SinceMs, &row.AgeMs}, func() {
			if transaction, branch, ours := parseGID(row.GID); ours {
				row.Transaction, row.Branch = transaction, branch
				list = append(list, row)
			}
		})
	})
	if err != nil {
		return nil, fmt.Errorf("look for prepared transactions: %w", err)
	}
	return list, nil
}
