//go:build deep

package main

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// checkoutWithSDKs returns a checkout in which the build.sh of every SDK runs script. TestWholeReleaseIsCompleteAndReproducible runs the
// real ones.
func checkoutWithSDKs(t *testing.T, script string) string {
	t.Helper()
	tree := t.TempDir()
	for _, k := range allSDKs {
		name := filepath.Join("sdk", k.name, "build.sh")
		write(t, tree, name, "#!/bin/sh\nname="+k.name+"\n"+script+"\n")
		testkit.NoError(t, os.Chmod(filepath.Join(tree, name), 0o755))
	}
	repo, _ := repositoryOf(t, tree)
	return repo
}

func TestSDKsAreReleasedWithChecksums(t *testing.T) {
	o := options{root: checkoutWithSDKs(t, `echo "$SOURCE_DATE_EPOCH $(umask)" >"$2/assent-$name-$1"`), out: t.TempDir(), targets: "java,python typescript,java"}
	want := func(version string) {
		t.Helper()
		testkit.NoError(t, release(t.Context(), o, io.Discard))
		wantFiles(t, o.out, sumsFile, "assent-java-"+version, "assent-python-"+version, "assent-typescript-"+version)
		if out := command(t, o.out, []string{"LC_ALL=C"}, "sha256sum", "--check", "--strict", sumsFile); strings.Count(out, ": OK") != 3 {
			t.Errorf("want three checksums:\n%s", out)
		}
		if got := read(t, o.out, "assent-java-"+version); got != "1772600767 0022\n" {
			t.Errorf("SOURCE_DATE_EPOCH and the umask are %q, want the date of the commit and 0022", got)
		}
	}
	want("0.0.0-dev")
	git(t, o.root, "tag", "v1.2.3-rc.1")
	want("1.2.3-rc.1")
	write(t, o.root, "uncommitted", "")
	want("0.0.0-dev")
}

func TestAFailedSDKChangesNothing(t *testing.T) {
	for script, message := range map[string]string{
		`echo "mvn: not found" >&2; exit 127`: "mvn: not found\nthe target java needs a JDK",
		`true`:                                "wrote no file",
		`touch "$2/pom.xml"`:                  "wrote pom.xml",
		`mkdir "$2/assent"`:                   "wrote assent,",
	} {
		o := options{root: checkoutWithSDKs(t, script), out: t.TempDir(), targets: "java"}
		write(t, o.out, "assent_1", "")
		write(t, o.out, sumsFile, "00  assent_1\n")
		if err := release(t.Context(), o, io.Discard); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("want %q: %v", message, err)
		}
		wantFiles(t, o.out, sumsFile, "assent_1")
	}
}

func TestSDKsAreBuiltByDefaultOrByName(t *testing.T) {
	for list, want := range map[string][]sdk{"": allSDKs, "linux/amd64": nil, "linux/amd64,python": allSDKs[1:2]} {
		if _, sdks, err := parseTargets(list); err != nil || !slices.Equal(sdks, want) {
			t.Errorf("%q selects %v, %v; want %v", list, sdks, err, want)
		}
	}
}
