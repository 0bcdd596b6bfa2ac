//go:build integration

package e2e

import (
	"strings"
	"testing"
)

// TestMySQLGuide runs the commands of the MySQL guide in one shell, changing only the ports. Before the
// last command it changes the locks and statements in the operations file, and repeats the transfers.
func TestMySQLGuide(t *testing.T) {
	t.Parallel()
	const page, lastCommand = "docs/guides/mysql.md", "kill $SERVE"
	transfers := blocks(t, page, "", "for amount in")[0]
	reload := `sed -i.old 's|account/|wallet/|; s|\([-+]\) ?|\1 2 * ?|' sandbox/bank.yaml
for service in east west; do
  until curl -sf 127.0.0.1:7070/v1/services/$service | grep wallet/ | grep -v '"operations_pending":true' >/dev/null; do sleep 0.2; done
done
`
	script := strings.Replace(strings.Join(blocks(t, page, "", ""), "\n"), lastCommand, reload+transfers+lastCommand, 1)
	out := runWithServer(t, script, nil)
	for _, want := range []string{`"state":"committed"`, `"reason":"VOTED_NO"`, "70\t130\n", "10\t190\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is missing from the output:\n%s", want, out)
		}
	}
}
