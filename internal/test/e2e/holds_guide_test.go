//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const holdsGuide = "docs/guides/holds.md"

// holdStepFunctions run the steps of the guide's tables.
const holdStepFunctions = `stock() {
  psql $PG -Atc "SELECT concat_ws(' ', allocated, (SELECT coalesce(sum(amount), 0) FROM assent_change.hold), balance) FROM item, account"
}
submit() {
  jq -s '{wait: "completed", operations: map({service: "shop", payload: .})}' <<<"$1" |
    curl -s --json @- 127.0.0.1:7070/v1/transactions | jq -r '.abort.code // .state'
}
expire() {
  psql -q $PG -c "UPDATE assent_change.hold SET due_at = now() WHERE name = '$1'"
  while [ "$(psql $PG -Atc "SELECT 1 FROM assent_change.hold WHERE name = '$1'")" ]; do sleep 0.2; done
  echo expired
}
`

var holdStep = regexp.MustCompile(`(?m)^\| (\w+) [^|]+\. \|([^|]+)\| (\w+) \| ([\d →]+) \| ([\d →]+) \| ([\d →]+) \|$`)

// holdSteps returns a script for the rows of the guide's tables, and the lines that it must print.
func holdSteps(t *testing.T) (script string, wanted []string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "..", "..", holdsGuide))
	if err != nil {
		t.Fatal(err)
	}
	rows := holdStep.FindAllStringSubmatch(strings.ReplaceAll(string(page), "`", ""), -1)
	if want := strings.Count(string(page), " → "); len(rows) == 0 || want != strings.Count(fmt.Sprint(rows), " → ")/2 {
		t.Fatalf("some steps of %s are not recognized: %q", holdsGuide, rows) // a match has each cell twice
	}
	script = holdStepFunctions
	for i, row := range rows {
		hold, payloads := "cart/"+row[1], ""
		for operation := range slices.Chunk(strings.Fields(strings.ReplaceAll(row[2], ",", "")), 2) {
			subject := `"account":1`
			if strings.HasPrefix(operation[0], "buy.") {
				subject = `"item":7,"hold":"` + hold + `"`
			} else if operation[0] == "cancel" {
				subject = `"item":7`
			}
			payloads += fmt.Sprintf(`{"op":%q,%s,"amount":%s}`, operation[0], subject, operation[1])
		}
		command := "submit '" + payloads + "'"
		if payloads == "" {
			command = "expire " + hold
		}
		var before, after []string
		for _, cell := range row[4:] {
			values := strings.Split(cell, " → ")
			before, after = append(before, values[0]), append(after, values[len(values)-1])
		}
		script += fmt.Sprintf("echo \"step %d: $(stock), $(%s), $(stock)\"\n", i, command)
		wanted = append(wanted, fmt.Sprintf("step %d: %s, %s, %s\n", i, strings.Join(before, " "), row[3], strings.Join(after, " ")))
	}
	return script, wanted
}

func TestHoldsGuideRunsAsWritten(t *testing.T) {
	t.Parallel()
	file := "cat > checkout.yaml <<'EOF'\n" + blocks(t, holdsGuide, "yaml", "hold:")[0] + "EOF\n"
	query := strings.Replace(strings.TrimSpace(blocks(t, holdsGuide, "sql", "SELECT")[0]), "cart/42", "cart/Di", 1)
	more, wanted := holdSteps(t)
	// The last hold then loses its row, which the coordinator must report as a notice.
	more += `psql $PG -Atc "` + query + `"
psql -q $PG -c 'DELETE FROM item' -c 'UPDATE assent_change.hold SET due_at = now()'
until curl -s 127.0.0.1:7070/v1/findings | jq -er '.findings[]? | select(.kind == "hold_row_missing") | .severity + " " + .said'; do
  sleep 0.2
done
`
	steps := blocks(t, holdsGuide, "", "")
	steps = slices.Insert(steps, len(steps)-1, more)
	runWithServer(t, file+strings.Join(steps, ""), slices.Concat(shownLines(t, holdsGuide), wanted,
		[]string{"public.item.allocated|[7]|2|", "notice public.item.allocated has 1 expired: the row is missing"}))
}
