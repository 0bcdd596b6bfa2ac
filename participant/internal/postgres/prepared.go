package postgres

import (
	"context"
	"database/sql"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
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
	if err != nil || strconv.FormatUint(number, 10) != parts[3] || len(parts[4]) != gidDigestBytes || strings.Trim(parts[4], "0123456789abcdef") != "" {
		return "", 0, false
	}
	return parts[2], uint32(number), true
}

// preparedBranch is a branch that is listed in pg_prepared_xacts.
type preparedBranch struct {
	backend.InDoubt
	GID string
}

// listPrepared returns the branches in this database whose gid begins with prefix.
func listPrepared(ctx context.Context, conn *sql.Conn, prefix string) ([]preparedBranch, error) {
	rows, err := conn.QueryContext(ctx, `SELECT gid, (extract(epoch FROM prepared) * 1000)::bigint,
			greatest((extract(epoch FROM clock_timestamp() - prepared) * 1000)::bigint, 0) FROM pg_prepared_xacts
			WHERE database = current_database() AND starts_with(gid, $1)`, prefix)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var list []preparedBranch
	for rows.Next() {
		var h preparedBranch
		if err := rows.Scan(&h.GID, &h.SinceMs, &h.AgeMs); err != nil {
			return nil, err
		}
		var ours bool
		if h.Transaction, h.Branch, ours = parseGID(h.GID); ours {
			list = append(list, h)
		}
	}
	return list, rows.Err()
}
