//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"
)

const holdsGuide = "docs/guides/holds.md"

func TestHoldsGuideRunsAsWritten(t *testing.T) {
	t.Parallel()
	file := "cat > checkout.yaml <<'EOF'\n" + blocks(t, holdsGuide, "yaml", "hold:")[0] + "EOF\n"
	query := strings.Replace(strings.TrimSpace(blocks(t, holdsGuide, "sql", "SELECT")[0]), "cart/42", "cart/Di", 1)
	// The last hold then loses its row, which the coordinator must report.
	more := `psql $PG -Atc "` + query + `"
psql -q $PG -c 'DELETE FROM item' -c 'UPDATE assent_change.hold SET due_at = now()'
until curl -s 127.0.0.1:7070/v1/findings | jq -er '.findings[]? | select(.kind == "hold_row_missing").said'; do sleep 0.2; done
`
	steps := blocks(t, holdsGuide, "", "")
	steps = slices.Insert(steps, len(steps)-1, more)
	runWithServer(t, file+strings.Join(steps, ""),
		append(shownLines(t, holdsGuide), "public.item.available|[7]|2|", "public.item.available has 1 expired: the row is missing"))
}
