//go:build integration

package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The server looks up the triggers of each constraint that SET CONSTRAINTS names, so the lookups show how many it has named.
func initialModesNameFewConstraints(t *testing.T, b *fixture) {
	const many = 50
	for name, c := range map[string]struct {
		immediate, deferred int
		more                string
		namesMany           bool
	}{
		"only immediate": {immediate: many}, "few deferred": {immediate: many, deferred: 1}, "few immediate": {immediate: 1, deferred: many},
		"a name that cannot be deferred": {many, 1, `ALTER TABLE effect ADD CONSTRAINT child_deferred0_fkey CHECK (true)`, true},
	} {
		t.Run(name, func(t *testing.T) {
			conn, err := pgx.Connect(t.Context(), b.database(t))
			testkit.NoError(t, err)
			defer conn.Close(t.Context())
			exec := func(text string) error { return conn.PgConn().Exec(t.Context(), text).Close() }
			var columns []string
			for i := range c.immediate {
				columns = append(columns, fmt.Sprintf("immediate%d int REFERENCES account DEFERRABLE", i))
			}
			for i := range c.deferred {
				columns = append(columns, fmt.Sprintf("deferred%d int REFERENCES account INITIALLY DEFERRED", i))
			}
			testkit.NoError(t, exec(`CREATE TABLE child (`+strings.Join(columns, ", ")+`); `+c.more))
			facts := new(schemaCache).refreshed(t.Context(), conn.PgConn())
			lookups := func() (n int) {
				testkit.NoError(t, conn.QueryRow(t.Context(), `SELECT pg_stat_get_xact_numscans('pg_trigger_tgconstraint_index'::regclass)`).Scan(&n))
				return n
			}
			testkit.NoError(t, exec(`BEGIN; `+endWork))
			before := lookups()
			testkit.NoError(t, exec(strings.Join(facts.initialModes(), "; ")))
			if named := lookups() - before; (named >= many) != c.namesMany {
				t.Errorf("%d constraints were named", named)
			}
			if c.deferred > 0 {
				testkit.NoError(t, exec(`INSERT INTO child (deferred0) VALUES (0)`))
			}
			if err := exec(`INSERT INTO child (immediate0) VALUES (0)`); sqlState(err) != "23503" {
				t.Errorf("got %v; want the immediate key's violation", err)
			}
		})
	}
}
