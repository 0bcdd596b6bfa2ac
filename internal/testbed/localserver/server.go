// Package localserver runs temporary instances of the databases and brokers that are installed on this machine,
// for the demo and the tests. An instance has its own directory and free loopback ports, ignores the system's
// configuration, and can be killed and restarted on the same data.
//
// The package imports no client library, so the caller says how to check that a server is ready.
package localserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// ErrNotInstalled means that a server's programs were not found.
var ErrNotInstalled = errors.New("not installed")

// Options apply to every kind of server.
type Options struct {
	// Location selects an installation; each constructor says what it names. By default the constructor looks
	// in the usual places.
	Location string
	// Unprivileged makes root run the server as the user nobody, provided that this user can reach its programs.
	// The servers have no passwords, and some let a client write files.
	Unprivileged bool
}

// Server is an instance that has been configured. The caller starts it, and must close it.
type Server struct {
	Process
	Name string // of the product, such as "MariaDB"
	// Init is the command that creates the data directory. It is nil once it has run, or if none is needed.
	Init []string

	launch func(ctx context.Context, ready func(context.Context) error) error // replaces Process.Start
	close  func()                                                             // runs first in Close
}

// newServer allocates a directory and a port. The directory is directly under the system's temporary one,
// because another user may have to reach it, and because the path of a Unix socket is limited to about 100 bytes.
func newServer(name string, user *account) (*Server, error) {
	address, err := freeport.Address()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "assent-"+strings.ToLower(name)+"-")
	if err != nil {
		return nil, err
	}
	s := &Server{Name: name}
	s.Process = Process{
		Address: address, Dir: dir, LogFile: filepath.Join(dir, "server.log"), Env: []string{"HOME=" + dir, "TMPDIR=" + dir}, user: user,
	}
	return s.unless(s.own(dir))
}

// unless returns the server if err is nil, and otherwise closes it.
func (s *Server) unless(err error) (*Server, error) {
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Path returns the path of a file in the server's directory. The data directory is Path("data").
func (s *Server) Path(name ...string) string { return filepath.Join(s.Dir, filepath.Join(name...)) }

// Port returns the port of Address.
func (s *Server) Port() string { return portOf(s.Address) }

func portOf(address string) string { return address[strings.LastIndex(address, ":")+1:] }

// WriteFile writes a file in the server's directory, which only the server's user can read.
func (s *Server) WriteFile(name string, content []byte) error {
	if err := os.WriteFile(s.Path(name), content, 0o600); err != nil {
		return err
	}
	return s.own(s.Path(name))
}

func (s *Server) own(path string) error {
	if s.user == nil {
		return nil
	}
	return os.Chown(path, int(s.user.uid), int(s.user.gid))
}

// Companion returns a process with the server's directory, environment and user. The caller starts and ends it, and
// sets its Address if it listens.
func (s *Server) Companion(logFile string, command ...string) *Process {
	return &Process{Command: command, Env: s.Env, Dir: s.Dir, LogFile: s.Path(logFile), user: s.user}
}

// Initialize creates the data directory, unless that has been done.
func (s *Server) Initialize(ctx context.Context) error {
	if s.Init == nil {
		return nil
	}
	if out, err := s.Cmd(ctx, s.Init...).CombinedOutput(); err != nil {
		return fmt.Errorf("create the data directory of %s: %w\n%s", s.Name, errors.Join(ctx.Err(), err), out)
	}
	s.Init = nil
	return nil
}

// Start starts the server unless it is running, and waits until ready returns nil.
func (s *Server) Start(ctx context.Context, ready func(context.Context) error) error {
	if err := s.Initialize(ctx); err != nil {
		return err
	}
	if s.launch != nil {
		return s.launch(ctx, ready)
	}
	return s.Process.Start(ctx, ready)
}

// Close ends the server's processes and removes its directory.
func (s *Server) Close() {
	if s.close != nil {
		s.close()
	}
	s.Kill()
	_ = os.RemoveAll(s.Dir) // best effort
}

// Listening returns a readiness check that succeeds once address accepts connections.
func Listening(address string) func(context.Context) error {
	return func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}

// findProgram returns the absolute path of the first candidate that is executable. A candidate without a
// slash is looked up in the PATH.
func findProgram(candidates ...string) (string, error) {
	for _, name := range candidates {
		if path, err := exec.LookPath(name); err == nil {
			return filepath.Abs(path)
		}
	}
	return "", fmt.Errorf("%w: none of %s was found", ErrNotInstalled, strings.Join(candidates, ", "))
}

// account is a user that a server runs as.
type account struct{ uid, gid uint32 }

// lookUpAccount returns the first of the named users that exists, or nil.
func lookUpAccount(names ...string) *account {
	for _, name := range names {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, uidErr := strconv.ParseUint(u.Uid, 10, 32)
		gid, gidErr := strconv.ParseUint(u.Gid, 10, 32)
		if uidErr == nil && gidErr == nil {
			return &account{uint32(uid), uint32(gid)}
		}
	}
	return nil
}

// account returns the user for a server that needs the given files, or nil for the current user.
func (o Options) account(files ...string) *account {
	if !o.Unprivileged || os.Geteuid() != 0 {
		return nil
	}
	for _, path := range append(files, os.TempDir()) {
		if resolved, err := filepath.EvalSymlinks(path); err != nil || !public(path) || !public(resolved) {
			return nil
		}
	}
	return lookUpAccount("nobody")
}

// public reports whether every user may execute or search path and the directories above it.
func public(path string) bool {
	for previous := ""; path != previous; previous, path = path, filepath.Dir(path) {
		if info, err := os.Stat(path); err != nil || info.Mode()&0o001 == 0 {
			return false
		}
	}
	return true
}
