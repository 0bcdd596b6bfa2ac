//go:build linux

package deploytest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// Container describes a process that sees only its mounts, /proc, /dev and the files for DNS.
type Container struct {
	Command  []string // looked up in the PATH of Env
	Env      []string // the entire environment, except HOSTNAME
	Dir      string   // working directory; defaults to /
	UID, GID int
	Groups   []int
	Root     string  // an unpacked image, in which mount points are created; defaults to an empty directory
	Mounts   []Mount // mounted in order
	ReadOnly bool    // whether Root is mounted read-only
	Input    []byte  `json:"-"` // piped to standard input
}

// Mount bind-mounts a file or directory at Target. An empty Source mounts a world-writable tmpfs.
type Mount struct {
	Source, Target string
	ReadOnly       bool
}

// System returns mounts of the local programs, libraries and users, to stand in for a third-party image.
func System() []Mount {
	mounts := []Mount{{Target: "/tmp"}}
	for _, path := range []string{"/usr", "/bin", "/lib", "/lib64", "/etc/passwd", "/etc/group", "/etc/alternatives"} {
		if _, err := os.Stat(path); err == nil {
			mounts = append(mounts, Mount{path, path, true})
		}
	}
	return mounts
}

// Process is a started container.
type Process struct {
	t     *testing.T
	cmd   *exec.Cmd
	log   string
	ended chan struct{}
	err   error
}

// Start runs a container until the test ends. If the test fails, it logs the end of the output.
func (h *Host) Start(c Container) *Process {
	t := h.network.t
	t.Helper()
	p := h.start(c)
	t.Cleanup(func() {
		if out := p.Output(); t.Failed() {
			t.Logf("%s at %s wrote:\n%s", h.Name, h.Address, out[max(0, len(out)-4000):])
		}
	})
	return p
}

// Run runs a container to completion, and returns its output.
func (h *Host) Run(c Container) (output string, err error) {
	h.network.t.Helper()
	p := h.start(c)
	if err := p.Wait(); err != nil {
		return p.Output(), fmt.Errorf("%q: %w\n%s", c.Command, err, p.Output())
	}
	return p.Output(), nil
}

func (h *Host) start(c Container) *Process {
	t := h.network.t
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatalf("starting %q on %s: %v", c.Command, h.Name, err)
		}
	}
	dir := t.TempDir()
	if c.Root == "" {
		c.Root = filepath.Join(dir, "root")
	}
	spec, err := json.Marshal(entry{c, h.Name, h.Address, dir})
	check(err)
	self, err := os.Executable()
	check(err)
	log, err := os.Create(filepath.Join(dir, "output"))
	check(err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), "nsenter", "--net=/run/netns/"+h.link, self)
	cmd.Env, cmd.Stdout, cmd.Stderr = append([]string{enterEnv + "=" + string(spec)}, c.Env...), log, log
	if c.Input != nil {
		cmd.Stdin = bytes.NewReader(c.Input)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS | syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC,
	}
	check(cmd.Start())
	p := &Process{t: t, cmd: cmd, log: log.Name(), ended: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.ended)
	}()
	t.Cleanup(func() { _ = p.Wait() }) // canceling the test's context has killed it
	return p
}

// Output returns what the process has written so far to standard output and standard error.
func (p *Process) Output() string {
	out, err := os.ReadFile(p.log)
	if err != nil {
		p.t.Error(err)
	}
	return string(out)
}

// Ended returns a channel that is closed when the process has exited.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Wait waits up to two minutes for the process to exit, and returns its exit error.
func (p *Process) Wait() error {
	select {
	case <-p.ended:
		return p.err
	case <-time.After(waitTimeout):
		return fmt.Errorf("it still runs after %v", waitTimeout)
	}
}

// Stop sends a signal and waits for the process to exit.
func (p *Process) Stop(signal os.Signal) error {
	_ = p.cmd.Process.Signal(signal) // it may already have exited
	return p.Wait()
}
