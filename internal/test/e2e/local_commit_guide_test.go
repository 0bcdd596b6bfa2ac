//go:build integration

package e2e

import (
	"strings"
	"testing"
)

func TestLocalCommitGuidePaysOnlyForTheCommittedOrder(t *testing.T) {
	t.Parallel()
	const page = "docs/guides/local-commit.md"
	schema, operations := reservationRecipe(t, "account")
	files := "cat > account.sql <<'EOF'\n" + schema + "EOF\ncat > account.yaml <<'EOF'\n" + operations + "EOF\n"
	runPostgreSQLExample(t, files+strings.Join(blocks(t, page, "", ""), ""), shownLines(t, page))
}
