//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"
)

func TestLocalCommitGuidePaysOnlyForTheCommittedOrder(t *testing.T) {
	t.Parallel()
	const page = "docs/reference/without-an-sdk.md"
	schema, operations := reservationRecipe(t, "account")
	files := "cat > account.sql <<'EOF'\n" + schema + "EOF\ncat > account.yaml <<'EOF'\n" + operations + "EOF\n"
	steps := blocks(t, page, "", "")
	// Without the first order's row, a duplicate gets as far as the submission, whose response names the first transaction.
	const duplicate = `psql -q $PG/shop -c 'DELETE FROM orders'
order 1 COMMIT
echo response: $(jq -c --arg id $id '[.state, .id == $id, .mark]' sandbox/response.json), own: $(curl -s 127.0.0.1:7070/v1/transactions/$id | jq -r .state)
echo rows: $(psql $PG/shop -Atc 'SELECT count(*) FROM orders'), balance: $(psql $PG/account -Atc 'SELECT balance FROM account')
`
	steps = slices.Insert(steps, len(steps)-1, duplicate)
	shown := strings.Join(shownLines(t, page), "")
	out := runWithServer(t, files+strings.Join(steps, ""), append(shownLines(t, page), "rows: 0, balance: 70\n"))
	if want := `false,null], own: aborted`; !strings.Contains(out, want) || strings.Count(out, "\nmarked") != strings.Count(shown, "marked") {
		t.Errorf("a duplicate has run a mark, or has not rolled back its own id:\n%s", out)
	}
}
