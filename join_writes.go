package assent

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/sdk/sql/writes"
)

// A join may write although all its keys are shared, and its callers must learn of that write. So the join reads its
// session's counters before and after its function. See docs/internals/savepoints.md.

// watchWrites runs a join's work, and notes whether that has changed rows. It asks the database only if a caller has sent
// a token, and the join does not count as a writer already.
func (tx *Tx) watchWrites(ctx context.Context, d OwnDatabase, local *sql.Tx, steps *branchSteps, work func() error) error {
	if len(tx.served.tokens) == 0 || tx.wrote.Load() {
		return work()
	}
	before, err := readWriteCounters(ctx, d, local, steps)
	if err != nil {
		return err
	}
	if err := work(); err != nil {
		return err
	}
	after, err := readWriteCounters(ctx, d, local, steps)
	if err == nil && after.showWriteSince(before) {
		tx.wrote.Store(true)
	}
	return err
}

// writeCounters is one reading of the counters.
type writeCounters struct {
	tables           string // on PostgreSQL
	statements, rows int64  // on MySQL
}

func readWriteCounters(ctx context.Context, d OwnDatabase, local *sql.Tx, steps *branchSteps) (c writeCounters, err error) {
	if d.MySQL {
		err = c.addMySQL(ctx, local)
		// Each marker updates the branch's outcome row. They are counted after the query, which writes the pending ones.
		markers := steps.writtenMarkers()
		c.statements, c.rows = c.statements-markers, c.rows-markers
	} else {
		err = local.QueryRowContext(ctx, writes.PostgreSQL).Scan(&c.tables)
	}
	if err != nil {
		return c, fmt.Errorf("assent: own branch of %s: %w", d.Service, cmp.Or(explainMisuse(ctx, err), err))
	}
	return c, nil
}

func (c *writeCounters) addMySQL(ctx context.Context, local *sql.Tx) error {
	rows, err := local.QueryContext(ctx, writes.MySQL)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var name string
		var value int64
		if err := rows.Scan(&name, &value); err != nil {
			return err
		}
		if strings.HasPrefix(name, "Com_") {
			c.statements += value
		} else {
			c.rows += value
		}
	}
	return rows.Err()
}

// showWriteSince reports whether rows have changed since an earlier reading. A fall counts too, because after a
// FLUSH STATUS it can hide a write.
func (c *writeCounters) showWriteSince(before writeCounters) bool {
	return c.tables != before.tables || c.statements != before.statements && c.rows != before.rows
}

// writtenMarkers returns how many markers the branch has written. Several steps can share one.
func (s *branchSteps) writtenMarkers() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	numbers := map[int]bool{}
	for _, m := range s.marked {
		numbers[m.number] = true
	}
	return int64(len(numbers))
}
