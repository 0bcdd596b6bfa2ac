//go:build integration

package e2e

import (
	"path/filepath"
	"testing"
)

func TestDirectoryOfTheLatestReleaseIsSalvaged(t *testing.T) {
	t.Parallel()
	eachRelease(t, (*release).isLatest, salvageRelease)
}

// levelBeforeSalvage is the level of the last release that cannot tell a salvaged backup from a complete one.
const levelBeforeSalvage = 12

// salvageRelease salvages a directory that a release has written. That release must not take the result for a complete backup.
func salvageRelease(t *testing.T, r *release) {
	binary, err := r.assent()
	if err != nil {
		t.Fatal(err)
	}
	o, dir := newOperator(t), t.TempDir()
	old := operator{t, o.ctx, binary}
	node := serve(o.ctx, t, binary, filepath.Join(dir, "old"), "--shards", "2")
	o.run("service put bank --prepare http://127.0.0.1:1/p --commit http://127.0.0.1:1/c --rollback http://127.0.0.1:1/r --url "+node.URL, 0)
	node.Kill()

	file, data := filepath.Join(dir, "salvaged.backup"), filepath.Join(dir, "new")
	o.run("backup --data "+node.Data+" --out "+file, 0)
	if r.level <= levelBeforeSalvage {
		old.run("restore --from "+file+" --data "+data+" --node node-1", 1, "format 2")
	} else {
		old.run("restore --from "+file+" --data "+data+"-old --node node-1", 0, "This backup was salvaged")
	}
	o.run("restore --from "+file+" --data "+data+" --node node-1", 0)
	o.await("service get bank --url "+serve(o.ctx, t, o.binary, data).URL, 0, "bank")
}
