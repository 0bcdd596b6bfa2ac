//go:build deep

package sdks

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/assent-tx/assent/internal/test/compat"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// TestReleasedSDK runs the test.sh of each released SDK with today's binary, so that its tests, its conformance
// programs and its guide's example meet today's coordinator, agent and conformance suites.
func TestReleasedSDK(t *testing.T) {
	for _, release := range compat.Releases {
		for _, language := range languages {
			if git(t, "../../../..", "ls-tree", release, "sdk/"+language) == "" {
				continue // the release is older than the SDK
			}
			t.Run(release+"/"+language, func(t *testing.T) {
				t.Parallel()
				runScriptAt(t, filepath.Join(checkOut(t, release), "sdk", language, "test.sh"), testEnv(t))
			})
		}
	}
}

// checkOut makes a clone rather than an archive, because test.sh may read earlier releases from the history.
func checkOut(t *testing.T, release string) (dir string) {
	dir = t.TempDir()
	git(t, "../../../..", "clone", "--quiet", "--shared", "--no-checkout", ".", dir)
	git(t, dir, "checkout", "--quiet", "--detach", release)
	return dir
}

func git(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "git", args...)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	out, err := cmd.Output()
	testkit.NoError(t, err)
	return string(out)
}
