package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// source identifies the checkout that a release is built from. The commit date is the only timestamp in
// the release's files.
type source struct {
	root, version, commit string
	date                  time.Time
}

// describe identifies the checkout. Unless a version is given, it derives one as Go would. It runs git
// itself, because Go records no version control information in a linked worktree.
func describe(ctx context.Context, root, version string) (s source, err error) {
	if version != "" && !isVersion(version) {
		return s, fmt.Errorf("%q is no version: write it like v1.2.3 or v1.2.3-rc.1", version)
	}
	root, err = filepath.Abs(root)
	git := func(args ...string) (out string) {
		if err == nil {
			out, err = output(ctx, root, nil, "git", args...)
		}
		return out
	}
	commit, date, _ := strings.Cut(git("log", "-1", "--no-show-signature", "--format=%H %cI"), " ")
	tag, before := newest(git("tag", "--points-at", "HEAD")), newest(git("tag", "--merged", "HEAD"))
	changes := git("status", "--porcelain", "--untracked-files=normal")
	tagElsewhere := version != "" && git("tag", "--list", version) != git("tag", "--list", "--points-at", "HEAD", version)
	if err != nil {
		return s, fmt.Errorf("a release is made in a git checkout: %w", err)
	}
	at, err := time.Parse(time.RFC3339, date)
	if err != nil {
		return s, err
	}
	switch {
	case tagElsewhere:
		return s, fmt.Errorf("the tag %s names another commit: check that out, or choose another version", version)
	case version != "" && changes != "":
		return s, fmt.Errorf("nobody could build %s again: commit these changes, or leave out the version\n%s", version, changes)
	case version == "" && tag != "":
		version = tag
	case version == "":
		version = module.PseudoVersion("", before, at, commit[:12])
	}
	if changes != "" {
		version += "+dirty"
	}
	return source{root, version, commit, at.UTC()}, nil
}

func isVersion(v string) bool { return semver.Canonical(v) == v }

// newest returns the highest version in a list of tags, or "" if there is none.
func newest(tags string) string {
	versions := slices.DeleteFunc(strings.Fields(tags), func(tag string) bool { return !isVersion(tag) })
	return slices.MaxFunc(append(versions, ""), semver.Compare)
}

// file returns the name of the release file with the given suffix.
func (s source) file(ending string) string { return "assent_" + s.version[1:] + "_" + ending }

// output runs a program with additional environment variables, and returns its standard output.
func output(ctx context.Context, dir string, env []string, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr, cmd.WaitDelay = dir, append(os.Environ(), env...), &stderr, time.Minute
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", cmd, err, out, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimRight(string(out), "\n"), nil
}
