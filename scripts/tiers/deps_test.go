//go:build integration

package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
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
	for tool := range strings.FieldsSeq("bash cat curl cut dirname env find go grep gzip id mkdir rm sed sha256sum sort tar tr uname") {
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

func (m *machine) run(mirror, script string, args ...string) (string, error) {
	cmd := exec.CommandContext(m.t.Context(), filepath.Join(m.root, "scripts", script), args...)
	cmd.Env = []string{"PATH=" + m.bin, "NODEJS_ORG_MIRROR=" + mirror}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestDepsChecksVersionsFirst(t *testing.T) {
	for _, c := range []struct{ program, version, want string }{
		{"python3", "Python 3.10.12", "need Python 3.11 or later, but this system has 3.10.12"},
		{"javac", "javac 11.0.2", "need JDK 17 or later, but this system has 11.0.2"},
	} {
		m := newMachine(t)
		m.fake(c.program, c.version)
		if out, err := m.run("", "install-test-deps.sh"); err == nil || !strings.Contains(out, c.want) || strings.Contains(out, "will:") {
			t.Errorf("with %s: %v, %q; want only a failure with %q", c.version, err, out, c.want)
		}
	}
}

func TestDepsReplacesOnlyAnOldNode(t *testing.T) {
	for version, want := range map[string]string{"v18.19.1": "bin: node kafka nats\n", "v20.19.0": "bin: kafka nats\n"} {
		m := newMachine(t)
		m.fake("node", version)
		m.fake("npm", "")
		if out, err := m.run("", "install-test-deps.sh", "--check"); err == nil || !strings.Contains(out, want) {
			t.Errorf("with Node.js %s: %v, %q; want a failure with %q", version, err, out, want)
		}
	}
}

func TestNodeDownloadIsVerified(t *testing.T) {
	m := newMachine(t)
	name := fmt.Sprintf("node-v22.1.0-%s-%s", runtime.GOOS, strings.Replace(runtime.GOARCH, "amd64", "x64", 1))
	var archive bytes.Buffer
	zipped := gzip.NewWriter(&archive)
	files := tar.NewWriter(zipped)
	testkit.NoError(m.t, errors.Join(files.WriteHeader(&tar.Header{Name: name + "/bin/node", Mode: 0o755}), files.Close(), zipped.Close()))
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/good/latest-v22.x/SHASUMS256.txt", "/corrupt/latest-v22.x/SHASUMS256.txt":
			fmt.Fprintf(w, "%x  %s.tar.gz\n", sha256.Sum256(archive.Bytes()), name)
		case "/good/latest-v22.x/" + name + ".tar.gz":
			_, _ = w.Write(archive.Bytes())
		default:
			_, _ = w.Write(append(archive.Bytes(), 0)) // still a valid archive
		}
	}))
	defer mirror.Close()

	node := filepath.Join(m.root, "bin", "node", "bin", "node")
	out, err := m.run(mirror.URL+"/good", "install-node.sh")
	if _, missing := os.Stat(node); err != nil || missing != nil {
		t.Errorf("%v, %v: %s", err, missing, out)
	}
	out, err = m.run(mirror.URL+"/corrupt", "install-node.sh")
	if _, missing := os.Stat(node); err == nil || !errors.Is(missing, fs.ErrNotExist) {
		t.Errorf("with a wrong checksum: %v, %v; want a failure that leaves nothing: %s", err, missing, out)
	}
}
