//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"testing"
)

// An agent that starts with the restored node runs only the operations that are reported as unchanged, until the
// backup's transactions have ended. One of those may be waiting for that agent's vote.
func TestRestoreLeavesDeclaredOperationsUsable(t *testing.T) {
	t.Parallel()
	o, dir := newOperator(t), t.TempDir()
	operations, file, data := filepath.Join(dir, "operations.yaml"), filepath.Join(dir, "backup"), filepath.Join(dir, "new")
	if err := os.WriteFile(operations, []byte(`operations: {debit: {locks: ["account"]}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	node := serve(o.ctx, t, o.binary, filepath.Join(dir, "old"), "--shards", "2")
	at := " --url " + node.URL
	for _, bank := range []string{"a", "b"} {
		o.run("service put "+bank+" --base http://127.0.0.1:1/assent --operations "+operations+at, 0)
	}
	o.run(`txn submit --wait none --timeout 5m --op a={"op":"debit"} --op b={"op":"debit"}`+at, 0)
	o.run("backup --out "+file+at, 0)
	node.Kill()

	o.run("restore --from "+file+" --data "+data+" --node node-1", 0)
	o.await("service get a -o json --url "+serve(o.ctx, t, o.binary, data).URL, 0, "operations_pending", "unchanged_operations")
}
