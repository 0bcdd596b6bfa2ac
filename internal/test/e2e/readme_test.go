package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestReadmeExampleRunsAsWritten runs the README's transaction across two services, changing only the ports. It also
// compares bank-a's registration and responses with those that the README shows.
func TestReadmeExampleRunsAsWritten(t *testing.T) {
	t.Parallel()
	const page = "README.md"
	steps, builds := strings.CutPrefix(strings.Join(blocks(t, page, "", "bank-a"), "\n"), "make build\n")
	if !builds { // runExamples replaces this step
		t.Fatalf("the example does not begin with the build:\n%s", steps)
	}
	// The shown registration passes through the script, so that it gets the test's ports.
	registration := "echo 'shown: " + blocks(t, page, "json", "bank-a")[0] + "'\n" +
		`echo "registered: $(curl -s 127.0.0.1:7070/v1/services/bank-a)"`
	cleanup := blocks(t, page, "", "kill ")[0]
	out := runExamples(t, "sh", []string{"set -eu", curlFunction(t), steps, registration, ledgerCalls(), cleanup})

	for line := range strings.Lines(blocks(t, page, "text", "bank-a")[0]) {
		// An ellipsis skips no opening brace before a field, or a branch's state could pass for the transaction's.
		pattern := strings.NewReplacer("…,", "[^{]*,", "…", ".*").Replace(regexp.QuoteMeta(line))
		if !regexp.MustCompile(pattern).MatchString(out) {
			t.Errorf("%s is missing in:\n%s", line, out)
		}
	}
	if shown, got := jsonAfter(t, out, "shown: "), jsonAfter(t, out, "registered: "); !abridges(shown, got) {
		t.Errorf("bank-a has registered %v, but the README shows %v", got, shown)
	}
	text, err := os.ReadFile(filepath.Join("..", "..", "..", page))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/assent/prepare", "/assent/commit", "/assent/rollback"} {
		_, row, _ := strings.Cut(string(text), "| `"+path+"` |")
		if shown, got := jsonAfter(t, row, "| `"), jsonAfter(t, out, path+" responds: "); !abridges(shown, got) {
			t.Errorf("%s responds with %v, but the README shows %v", path, got, shown)
		}
	}
}

// ledgerCalls returns commands that call bank-a as a node would, and print its responses. They commit one branch, and
// roll back another.
func ledgerCalls() string {
	const payload = `{"op":"debit","account":3,"amount":1}`
	return fmt.Sprintf(`call() {
  body='{"transaction":"'$id'","service":"bank-a","branch":1,"term":1000,"phase":"'$1'"'$2'}'
  response=$(curl -s 127.0.0.1:7081/assent/$1 -H 'Content-Type: application/json' -d "$body")
  echo "/assent/$1 responds: $response"
}
for decision in commit rollback; do
  id=$(bin/assent txn begin)
  call prepare ',"operations":[{"payload":%s}],"count":1,"digest":"%x"'
  call $decision ''
  bin/assent txn $decision $id
done`, payload, sha256.Sum256([]byte(payload)))
}

// jsonAfter decodes the JSON value that follows the first occurrence of label in text.
func jsonAfter(t *testing.T, text, label string) any {
	t.Helper()
	_, rest, _ := strings.Cut(text, label)
	var value any
	if err := json.NewDecoder(strings.NewReader(rest)).Decode(&value); err != nil {
		t.Fatalf("no JSON follows %q: %v\n%s", label, err, text)
	}
	return value
}
