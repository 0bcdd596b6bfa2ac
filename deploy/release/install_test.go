//go:build deep

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const modulePath = "github.com/assent-tx/assent"

// Go recompiles each version of a module. To save time, both installation methods resolve to
// the same version, which is built without optimization or debug information.
func TestGoInstallWorksFromGitAndProxy(t *testing.T) {
	repo, commit := repository(t)
	version := "v0.0.0-20260304050607-" + commit[:12]
	command(t, repo, nil, "go", "list", "-buildvcs=false", "-deps", mainPackage) // fetches the libraries, if no build has yet
	users := command(t, repo, nil, "go", "env", "GOMODCACHE")

	install := func(t *testing.T, query string, env ...string) {
		bin := t.TempDir()
		command(t, bin, slices.Concat(gitEnv, env, []string{
			"GOBIN=" + bin, "GOMODCACHE=" + moduleCache(t, users), "GOFLAGS=-modcacherw " + compilerFlags, "CGO_ENABLED=0",
			"GOSUMDB=off", "GOTOOLCHAIN=local", "GIT_ALLOW_PROTOCOL=file",
		}), "go", "install", "-gcflags="+modulePath+"/...=-N -l -dwarf=false", "-ldflags=-s", modulePath+"/cmd/assent@"+query)
		try(t, bin, version, commit[:12])
	}
	t.Run("git", func(t *testing.T) {
		install(t, "main", "GOPROXY=file://"+t.TempDir(), "GONOPROXY="+modulePath,
			"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+repo+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+modulePath)
	})
	t.Run("proxy", func(t *testing.T) {
		var packed strings.Builder
		testkit.NoError(t, zip.CreateFromDir(&packed, module.Version{Path: modulePath, Version: version}, repo))
		proxy, info := t.TempDir(), fmt.Sprintf(`{"Version":%q,"Time":%q}`, version, commitDate)
		for name, text := range map[string]string{
			"@latest":                 info,
			"@v/list":                 "",
			"@v/" + version + ".info": info,
			"@v/" + version + ".mod":  read(t, repo, "go.mod"),
			"@v/" + version + ".zip":  packed.String(),
		} {
			write(t, filepath.Join(proxy, modulePath), name, text)
		}
		install(t, "latest", "GOPROXY=file://"+proxy, "GONOPROXY=none")
	})
	if left, err := filepath.Glob(filepath.Join(users, "cache/download", modulePath, "@v", version+"*")); left != nil || err != nil {
		t.Errorf("left in the user's module cache: %v, %v", left, err)
	}
}

// moduleCache returns a module cache that shares the user's dependencies but stores Assent
// itself separately.
func moduleCache(t *testing.T, users string) string {
	t.Helper()
	own := t.TempDir()
	for _, dir := range []string{".", "github.com", "cache/download", "cache/download/github.com"} {
		testkit.NoError(t, os.MkdirAll(filepath.Join(own, dir), 0o755))
		entries, err := os.ReadDir(filepath.Join(users, dir))
		testkit.NoError(t, err)
		for _, e := range entries {
			if !slices.Contains([]string{"cache", "github.com", "assent-tx"}, e.Name()) {
				testkit.NoError(t, os.Symlink(filepath.Join(users, dir, e.Name()), filepath.Join(own, dir, e.Name())))
			}
		}
	}
	return own
}
