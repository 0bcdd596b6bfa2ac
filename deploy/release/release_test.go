//go:build deep

package main

import (
	"io"
	"io/fs"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestVersionIsDerivedFromGitState(t *testing.T) {
	repo, commit := repositoryOf(t, t.TempDir())
	want := func(given, version string) {
		t.Helper()
		if s, err := describe(t.Context(), repo, given); err != nil || s.version != version || s.commit != commit {
			t.Errorf("%+v, %v; want %s", s, err, version)
		}
	}
	want("", "v0.0.0-20260304050607-"+commit[:12])
	want("v1.0.0-rc.1", "v1.0.0-rc.1")
	for _, tag := range []string{"v1.9.0", "v1.10.0", "v1.10.0-rc.1", "v3", "wanted"} {
		git(t, repo, "tag", tag)
	}
	want("", "v1.10.0")
	want("v1.9.0", "v1.9.0")
	git(t, repo, "commit", "--allow-empty", "--message=next")
	commit = git(t, repo, "rev-parse", "HEAD")
	want("", "v1.10.1-0.20260304050607-"+commit[:12])
	if _, err := describe(t.Context(), repo, "v1.10.0"); err == nil || !strings.Contains(err.Error(), "another commit") {
		t.Errorf("a second v1.10.0: %v", err)
	}
	write(t, repo, "new.go", "")
	want("", "v1.10.1-0.20260304050607-"+commit[:12]+"+dirty")
}

func TestAFailedReleaseChangesNothing(t *testing.T) {
	empty, _ := repositoryOf(t, t.TempDir())
	changed, _ := repositoryOf(t, t.TempDir())
	write(t, changed, "new.go", "")
	for stderr, o := range map[string]options{
		`"1.2.3" is no version`:    {root: empty, version: "1.2.3"},
		`"v1.2" is no version`:     {root: empty, version: "v1.2"},
		`"v1.2.3+x" is no version`: {root: empty, version: "v1.2.3+x"},
		`"linux" is no target`:     {root: empty, targets: "linux/amd64, linux"},
		`cannot push to "assent"`:  {root: empty, push: "assent"},
		"no image to push":         {root: empty, targets: "darwin/arm64", push: serveRegistry(t) + "/assent"},
		"commit these changes":     {root: changed, version: "v1.2.3"},
		"in a git checkout":        {root: t.TempDir()},
		"cannot find main module":  {root: empty, targets: "linux/amd64"},
		"sdk/typescript/build.sh":  {root: empty},
	} {
		o.out = t.TempDir()
		write(t, o.out, "assent_1", "")
		write(t, o.out, sumsFile, "00  assent_1\n")
		if err := release(t.Context(), o, io.Discard); err == nil || !strings.Contains(err.Error(), stderr) {
			t.Errorf("want %q: %v", stderr, err)
		}
		wantFiles(t, o.out, sumsFile, "assent_1")
	}
}

func TestReleaseReplacesOnlyPreviousRelease(t *testing.T) {
	out := t.TempDir()
	write(t, out, "assent_notes", "")
	for _, name := range []string{"assent_1", "assent_2"} {
		stage := t.TempDir()
		write(t, stage, name, name)
		testkit.NoError(t, deliver(stage, out, io.Discard))
		wantFiles(t, out, sumsFile, name, "assent_notes")
		command(t, out, nil, "sha256sum", "--check", "--strict", sumsFile)
	}
}

func TestEveryLinkedModuleHasItsLicence(t *testing.T) {
	text, err := notices(t.Context(), deploytest.Root(t), allTargets[0])
	testkit.NoError(t, err)
	for part, want := range map[string]bool{
		"== Go/LICENSE\n": true, "== github.com/hashicorp/raft@v": true, "Mozilla Public License": true,
		"/internal/arenaskl/LICENSE\n": true, "/NOTICE\n": true, "notice_response.go": false, "chromedp": false,
	} {
		if strings.Contains(string(text), part) != want {
			t.Errorf("%q among the licences: want %v", part, want)
		}
	}
	dir := t.TempDir()
	write(t, dir, "LICENSE", "of something else")
	write(t, dir, "module/pkg/license.go", "")
	if found, err := licencesAbove(filepath.Join(dir, "module/pkg"), filepath.Join(dir, "module")); err == nil {
		t.Errorf("a module without a licence passed: %v", found)
	}
}

// A package's build id changes with its compiler flags.
func TestReleaseHasThePackagesThatMakeCompiles(t *testing.T) {
	root, env := deploytest.Root(t), target{runtime.GOOS, runtime.GOARCH}.env()
	list := []string{"list", "-buildvcs=false", "-deps", "-export", "-f", "{{if .DepOnly}}{{.ImportPath}}:{{.BuildID}}{{end}}", mainPackage}
	released := strings.Fields(command(t, root, env, "go", list...))
	compiled := strings.Fields(command(t, root, append(env, "GOFLAGS="), "scripts/go.sh", list...))
	if len(released) == 0 {
		t.Fatal("go list printed no packages")
	}
	for _, build := range released {
		if !slices.Contains(compiled, build) {
			t.Fatalf("only the release has the build %s: make compilerFlags match scripts/go.sh", build)
		}
	}
}

func serveRegistry(t *testing.T) (address string) {
	t.Helper()
	server := httptest.NewServer(registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo))))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func wantFiles(t *testing.T, dir string, want ...string) {
	t.Helper()
	got, err := fs.Glob(os.DirFS(dir), "*")
	testkit.NoError(t, err)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("files %v, want %v", got, want)
	}
}
