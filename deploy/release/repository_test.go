//go:build deep

package main

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// commitDate is fixed so that identical files yield the same version and hit Go's build cache.
const commitDate = "2026-03-04T05:06:07Z"

var gitEnv = []string{
	"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_CONFIG_NOSYSTEM=1",
	"GIT_AUTHOR_NAME=test", "GIT_AUTHOR_EMAIL=test@example.com", "GIT_AUTHOR_DATE=" + commitDate,
	"GIT_COMMITTER_NAME=test", "GIT_COMMITTER_EMAIL=test@example.com", "GIT_COMMITTER_DATE=" + commitDate,
}

func command(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	out, err := output(ctx, dir, env, program, args...)
	testkit.NoError(t, err)
	return out
}

func git(t *testing.T, dir string, args ...string) string {
	t.Helper()
	return command(t, dir, gitEnv, "git", args...)
}

func write(t *testing.T, dir, name, text string) {
	t.Helper()
	file := filepath.Join(dir, name)
	testkit.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
	testkit.NoError(t, os.WriteFile(file, []byte(text), 0o644))
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, name))
	testkit.NoError(t, err)
	return string(data)
}

// repositoryOf creates a repository with a single commit containing the files in tree.
func repositoryOf(t *testing.T, tree string) (dir, commit string) {
	t.Helper()
	dir = t.TempDir()
	git(t, dir, "init", "--initial-branch=main")
	git(t, dir, "--work-tree", tree, "add", "--all")
	git(t, dir, "commit", "--allow-empty", "--message=all")
	git(t, dir, "reset", "--hard")
	return dir, git(t, dir, "rev-parse", "HEAD")
}

// repository creates a repository from the working tree, including uncommitted changes.
func repository(t *testing.T) (dir, commit string) {
	t.Helper()
	return repositoryOf(t, deploytest.Root(t))
}

// wantVersion checks the output of `assent version -o json`.
func wantVersion(t *testing.T, answer, version, commit string) {
	t.Helper()
	var got map[string]string
	testkit.NoError(t, json.Unmarshal([]byte(answer), &got))
	if got["version"] != version || got["commit"] != commit || got["date"] != commitDate || got["level"] != strconv.Itoa(txn.Level) {
		t.Errorf("want %s of commit %s: %s", version, commit, answer)
	}
}

// try runs a new user's first commands with the assent binary in dir.
func try(t *testing.T, dir, version, commit string) {
	t.Helper()
	wantVersion(t, command(t, dir, nil, "./assent", "version", "-o", "json"), version, commit)
	if out := command(t, dir, nil, "./assent", "demo", "--transfers", "100", "--kills", "0"); !strings.Contains(out, "audit passed") {
		t.Errorf("the demo ended without an audit:\n%s", out)
	}
}
