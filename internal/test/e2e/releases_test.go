package e2e

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/compat"
)

// release is a commit whose stored data this source must open (docs/reference/compatibility.md).
type release struct {
	commit string
	level  uint64 // the highest log level that it supports

	// These build a program from the Git history, once for all tests, and return its path.
	assent func() (string, error)
	hotel  func() (string, error) // testdata/hotel on the release's SDK; needs actions
}

// releases lists every release, oldest first. Only the last one may run beside this version.
var releases = []*release{
	newRelease("1d35c22", 2), newRelease("7057185", 7), newRelease("02e09d7", 9), newRelease("d9ccf9b", 10), newRelease("386d762", 11),
	newRelease("8260a213", 12), newRelease("693effde", 13), newRelease("57de110f", 14), newRelease("9cb9fdc0", 14),
	newRelease("292c6129", 15), newRelease("776d22f6", 16), newRelease("99484e8b", 17), newRelease("260a4211", 18),
	newRelease("9383e7b8", 18), newRelease("122d8cf3", 19), newRelease("725f5807", 20),
}

func (r *release) hasActions() bool { return r.level >= txn.LevelActions }

// isLatest selects the release that the integration tier runs; isOlder those of the deep tier.
func (r *release) isLatest() bool { return r == releases[len(releases)-1] }
func (r *release) isOlder() bool  { return !r.isLatest() }

func newRelease(commit string, level uint64) *release {
	overlay := sync.OnceValues(func() (string, error) { return releaseSource(commit, filepath.Join(buildDir, commit)) })
	program := func(pkg string) func() (string, error) {
		return sync.OnceValues(func() (string, error) {
			file, err := overlay()
			if err != nil {
				return "", err
			}
			return buildProgram(pkg, commit, "-overlay", file)
		})
	}
	return &release{commit: commit, level: level, assent: program("cmd/assent"), hotel: program(hotelProgram)}
}

const hotelProgram = "internal/test/e2e/testdata/hotel"

// currentHotel is testdata/hotel on the SDK of this source.
var currentHotel = sync.OnceValues(func() (string, error) { return buildProgram(hotelProgram, "current") })

func buildProgram(pkg, version string, flags ...string) (string, error) {
	binary := filepath.Join(buildDir, filepath.Base(pkg)+"-"+version)
	args := slices.Concat([]string{"build", "-buildvcs=false", "-ldflags=-s", "-o", binary}, flags, []string{"../../../" + pkg})
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s of version %s: %w\n%s", pkg, version, err, out)
	}
	return binary, nil
}

// eachRelease runs a subtest for every release that passes the filter; nil selects all.
func eachRelease(t *testing.T, filter func(*release) bool, test func(*testing.T, *release)) {
	ran := false
	for _, r := range releases {
		if filter == nil || filter(r) {
			t.Run(r.commit, func(t *testing.T) { test(t, r) })
			ran = true
		}
	}
	if !ran {
		t.Error("this test applies to no release")
	}
}

// Recording a release must also add it to releases, and raise txn.Floor to its level.
func TestPreviousReleaseIsListed(t *testing.T) {
	if last := releases[len(releases)-1]; last.commit != compat.Previous || last.level != txn.Floor {
		t.Errorf("the last release is %s with level %d, want %s with level %d", last.commit, last.level, compat.Previous, txn.Floor)
	}
}

// releaseSource extracts a commit into a directory, and returns a build overlay that replaces
// this source with it. Unchanged packages therefore come from the build cache. The programs
// in testdata stay visible, so that they can be built against the release.
func releaseSource(commit, dir string) (overlay string, err error) {
	root, err := filepath.Abs("../../..")
	if err != nil {
		return "", err
	}
	var stderr bytes.Buffer
	git := exec.Command("git", "-C", root, "archive", commit)
	git.Stderr = &stderr
	archive, err := git.Output()
	if err != nil {
		return "", fmt.Errorf("this test builds commit %s, which the clone does not have: fetch the whole history (git fetch --unshallow) and run it again: %w: %s",
			commit, err, bytes.TrimSpace(stderr.Bytes()))
	}
	replace := map[string]string{}
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata"):
			return filepath.SkipDir
		case d.IsDir() && (d.Name() == "node_modules" || d.Name() == "target" || path == filepath.Join(root, "bin")): // builds may be changing these
			return filepath.SkipDir
		case strings.HasSuffix(path, ".go"):
			replace[path] = "" // as if it were not there
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	files := tar.NewReader(bytes.NewReader(archive))
	for {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return "", err
		}
		if h.Typeflag != tar.TypeReg || strings.Contains(h.Name, "/testdata/") {
			continue
		}
		content, err := io.ReadAll(files)
		if err != nil {
			return "", err
		}
		name := filepath.FromSlash(h.Name)
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			return "", err
		}
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			return "", err
		}
		replace[filepath.Join(root, name)] = filepath.Join(dir, name)
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay = dir + ".json"
	return overlay, os.WriteFile(overlay, text, 0o600)
}
