package pgtest

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Reads are the server's counts for one table, since it was created.
type Reads struct {
	Rows  int // by sequential scans, and entries of its indexes
	Pages int // of the table and its indexes
}

// Reads ends all sessions of the database, because only that makes them report their counts at once.
func (c *Cluster) Reads(t testing.TB, database, table string) Reads {
	t.Helper()
	query := func(in, statement string) string {
		result, err := c.Query(t.Context(), in, statement)
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(result)
	}
	end := `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND datname = '` + database + `'`
	testkit.Await(t, fmt.Sprintf("the sessions of %s end", database), func() bool { return query("postgres", end) == "0" })
	count := func(expression string) int {
		n, err := strconv.Atoi(query(database, `SELECT sum(`+expression+`) FROM pg_class WHERE oid = '`+table+`'::regclass
			OR oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = '`+table+`'::regclass)`))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	return Reads{Rows: count("pg_stat_get_tuples_returned(oid)"), Pages: count("pg_stat_get_blocks_fetched(oid)")}
}

// OldID is an SQL expression for the id of the nth of many transactions that began in 2004. The home of all is shard 0.
const OldID = `'01000000-0000-7000-8000-' || lpad(to_hex(n), 12, '0')`

// OldOutcomes returns a statement that adds the rows of ended branches to assent_outcome. No service deletes them.
func OldOutcomes(rows int) string {
	return `INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
		SELECT ` + OldID + `, 1, 'committed', '', 1, FALSE, '', 1, 1 << 20, 0 FROM generate_series(1, ` + strconv.Itoa(rows) + `) n`
}
