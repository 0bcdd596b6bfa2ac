//go:build integration

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

func TestGrowNeedsTheFilesThatTheNodeStartedWith(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	o, dir := operator{t, ctx, testkit.Value(built())(t)}, t.TempDir()
	binary, settings := filepath.Join(dir, "assent"), filepath.Join(dir, "assent.yaml")
	testkit.NoError(t, os.Link(o.binary, binary))
	testkit.NoError(t, os.WriteFile(settings, []byte("shards: 1\n"), 0o600))
	n := testkit.Value(serveproc.New(binary, filepath.Join(dir, "data"), "--config", settings))(t)
	defer n.Kill()
	testkit.NoError(t, n.Start(ctx))

	grow := "cluster grow --yes --shards 2 --url " + n.URL
	for _, c := range []struct{ file, content, want string }{
		{settings, "shard: 1\n", "is not a setting"},
		{settings, "shards: 1\nnode: other\n", `"node" has changed`},
		{binary, "", "would not start"},
		{binary, "#!/bin/sh\necho 'assent: unknown flag --check-start' >&2\nexit 2\n", "an older version"},
		{binary, "#!/bin/sh\necho '{\"version\":\"v99\"}'\n", "is now version v99"},
	} {
		testkit.NoError(t, os.Rename(c.file, c.file+".kept"))
		testkit.NoError(t, os.WriteFile(c.file, []byte(c.content), 0o700)) //nolint:gosec // it must be executable
		o.await(grow, 4, c.want)
		testkit.NoError(t, os.Rename(c.file+".kept", c.file))
	}
	o.await(grow, 0, "has 2 shards")
	if code := n.Terminate(); code != 0 {
		t.Errorf("the restarted process exited with code %d", code)
	}
}
