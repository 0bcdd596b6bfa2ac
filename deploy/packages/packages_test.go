//go:build deep

package packages

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func read(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(file)
	testkit.NoError(t, err)
	return string(content)
}

var date = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// Two checkouts differ in their paths, and in the times and modes of their files.
func TestSameBytesFromAnotherCheckout(t *testing.T) {
	root, other := deploytest.Root(t), t.TempDir()
	testkit.NoError(t, os.CopyFS(filepath.Join(other, "deploy/packages"), os.DirFS(".")))
	testkit.NoError(t, os.WriteFile(filepath.Join(other, "LICENSE"), []byte(read(t, filepath.Join(root, "LICENSE"))), 0o600))
	write := func(root string) []string {
		files, err := Write(t.TempDir(), Spec{
			Root: root, Binary: filepath.Join(root, "LICENSE"), Version: "v1.2.3", Arch: "arm64", Date: date, Notices: []byte("notices"),
		})
		if err != nil || len(files) != 3 {
			t.Fatal(files, err)
		}
		return files
	}
	first := write(root)
	time.Sleep(time.Second) // so that any embedded build time would differ
	for i, file := range write(other) {
		if read(t, file) != read(t, first[i]) {
			t.Errorf("%s differs", filepath.Base(file))
		}
	}
}

// ascending lists versions in ascending order, in Go, deb (also rpm) and apk notation.
var ascending = [][3]string{
	{"v0.0.0-20260102030405-6d428e123a9e+dirty", "0.0.0~20260102030405.6d428e123a9e+dirty", "0.0.0_alpha_git20260102030405-r0"},
	{"v1.2.3-0.20260102030405-6d428e123a9e", "1.2.3~~0.20260102030405.6d428e123a9e", "1.2.3_alpha_git20260102030405-r0"},
	{"v1.2.3-dev.2", "1.2.3~dev.2", "1.2.3_alpha2-r0"},
	{"v1.2.3-preview.2", "1.2.3~preview.2", "1.2.3_pre2-r0"},
	{"v1.2.3-rc.1", "1.2.3~rc.1", "1.2.3_rc1-r0"},
	{"v1.2.3-rc.1.0.20260102030405-6d428e123a9e", "1.2.3~rc.1.0.20260102030405.6d428e123a9e", "1.2.3_rc1_git20260102030405-r0"},
	{"v1.2.3-rc.1.1", "1.2.3~rc.1.1", "1.2.3_rc1_p1-r0"},
	{"v1.2.3", "1.2.3", "1.2.3-r0"},
}

func TestVersionsAreConvertedForEachPackageFormat(t *testing.T) {
	for _, v := range ascending {
		for format, want := range map[string]string{"deb": v[1], "apk": v[2]} {
			if got, err := packageVersion(v[0], format); got != want {
				t.Errorf("%s for %s: %q, %v; want %q", v[0], format, got, err, want)
			}
		}
	}
	for _, bad := range []string{"", "(devel)", "v1.2", "v1.2.3-a/b"} {
		if got, err := packageVersion(bad, "deb"); err == nil {
			t.Errorf("%q became %q", bad, got)
		}
	}
}
