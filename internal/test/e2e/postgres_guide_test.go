//go:build integration

package e2e

import (
	"strings"
	"testing"
)

// TestPostgreSQLGuide runs the first section of the guide, changing only the ports.
func TestPostgreSQLGuide(t *testing.T) {
	t.Parallel()
	const page = "docs/guides/postgresql.md"
	var script string
	for _, holds := range []string{"server.sh postgres", "cat > sandbox/bank.yaml", "assent serve", `"op": "debit"`, "kill $SERVE"} {
		script += blocks(t, page, "", holds)[0]
	}
	out := runWithServer(t, script, shownLines(t, page))
	expectTransaction(t, out, `{"state": "committed"}`)
}

// TestReservationsWalkthrough saves the files of the guide's first example, and runs its commands.
func TestReservationsWalkthrough(t *testing.T) {
	t.Parallel()
	save := func(name, language string) string {
		return "cat > " + name + " <<'EOF'\n" + blocks(t, reservationsGuide, language, "account")[0] + "EOF\n"
	}
	files := save("account.sql", "sql") + save("account.yaml", "yaml") + save("payment.json", "json")
	runWithServer(t, files+strings.Join(blocks(t, reservationsGuide, "", ""), ""), shownLines(t, reservationsGuide))
}
