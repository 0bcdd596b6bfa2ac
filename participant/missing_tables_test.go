//go:build integration

package participant_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func testMissingTables(t *testing.T, db *sql.DB, config func(*participant.Config)) {
	p := start(t, db, config)
	for _, table := range []string{"account", "assent_outcome"} {
		testkit.Value(db.Exec("DROP TABLE " + table))(t)
		_, err := p.Prepare(t.Context(), of(prepareCall(newID(), debit("a"))))
		if got := fmt.Sprint(participant.Diagnose(err)); strings.HasPrefix(got, "TABLES_MISSING") != (table == "assent_outcome") {
			t.Errorf("without %s, the cause is %q", table, got)
		}
	}
}
