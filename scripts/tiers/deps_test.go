//go:build deep

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// machine is a copy of the scripts with a PATH that has only basic tools, so that no script can change the system.
type machine struct {
	t         *testing.T
	root, bin string
}

func newMachine(t *testing.T) *machine {
	m := &machine{t, t.TempDir(), t.TempDir()}
	testkit.NoError(m.t, os.CopyFS(filepath.Join(m.root, "scripts"), os.DirFS("..")))
	for tool := range strings.FieldsSeq("bash cat cut dirname env find go grep id sed sort tr uname") {
		path, err := exec.LookPath(tool)
		testkit.NoError(m.t, err)
		testkit.NoError(m.t, os.Symlink(path, filepath.Join(m.bin, tool)))
	}
	return m
}

// fake adds a program that prints a line.
func (m *machine) fake(name, line string) {
	testkit.NoError(m.t, os.WriteFile(filepath.Join(m.bin, name), []byte("#!/bin/sh\necho '"+line+"'\n"), 0o700))
}

func (m *machine) run(script string, args ...string) (string, error) {
	cmd := exec.CommandContext(m.t.Context(), filepath.Join(m.root, "scripts", script), args...)
	cmd.Env = []string{"PATH=" + m.bin}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestDepsChecksVersionsFirst(t *testing.T) {
	current := map[string]string{"python3": "Python 3.15.0", "javac": "javac 25", "mvn": "Apache Maven 3.10.0 (abc)", "node": "v26.0.0"}
	for _, c := range []struct{ program, version, want string }{
		{"python3", "Python 3.14.2", "need Python 3.15 or later, but this system has 3.14.2"},
		{"javac", "javac 21.0.2", "need JDK 25 or later, but this system has 21.0.2"},
		{"mvn", "Apache Maven 3.9.9 (abc)", "need Maven 3.10 or later, but this system has 3.9.9"},
		{"node", "v24.1.0", "need Node.js 26 or later, but this system has 24.1.0"},
		{"node", "", "need Node.js 26 or later, but this system has none that runs"},
		{"node", current["node"], "will:"},
	} {
		m := newMachine(t)
		for program, version := range current {
			if program == c.program {
				version = c.version
			}
			if version != "" {
				m.fake(program, version)
			}
		}
		out, err := m.run("install-test-deps.sh", "--check")
		if err == nil || !strings.Contains(out, c.want) || strings.Contains(out, "will:") != (c.want == "will:") {
			t.Errorf("with %s %q: %v, %q; want only a failure with %q", c.program, c.version, err, out, c.want)
		}
	}
}
