package localserver

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// NewPostgreSQL configures a PostgreSQL server, to which any client can connect as the superuser "postgres".
// Options.Location is the directory of its programs. It never runs as root, which PostgreSQL does not allow.
func NewPostgreSQL(o Options) (*Server, error) {
	bin, err := findPostgreSQL(o.Location)
	if err != nil {
		return nil, err
	}
	var user *account
	if os.Geteuid() == 0 {
		user = lookUpAccount("nobody", "postgres")
		if user == nil {
			return nil, errors.New("PostgreSQL does not run as root, and there is neither a user nobody nor postgres")
		}
	}
	s, err := newServer("PostgreSQL", user)
	if err != nil {
		return nil, err
	}
	s.Env = append(s.Env, "LC_ALL=C")
	s.Init = []string{
		filepath.Join(bin, "initdb"), "--pgdata", s.Path("data"), "--username", "postgres", "--auth", "trust", "--encoding", "UTF8",
		"--locale", "C", "--no-sync",
	}
	s.Command = []string{filepath.Join(bin, "postgres"), "-D", s.Path("data"), "-h", "127.0.0.1", "-p", s.Port(), "-k", s.Dir}
	s.launch, s.close, s.orphanSignal = s.launchPostgreSQL, s.stopPostgreSQL, syscall.SIGQUIT
	return s, nil
}

// findPostgreSQL returns the directory of the newest server in Debian's layout, or else of the one in the PATH.
func findPostgreSQL(location string) (string, error) {
	candidates := []string{filepath.Join(location, "postgres")}
	if location == "" {
		candidates, _ = filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // the pattern is valid
		version := func(path string) int {
			n, _ := strconv.Atoi(filepath.Base(filepath.Dir(filepath.Dir(path)))) // 0 for versions like 9.6
			return n
		}
		slices.SortFunc(candidates, func(a, b string) int { return cmp.Compare(version(b), version(a)) })
		candidates = append(candidates, "postgres")
	}
	program, err := findProgram(candidates...)
	if err == nil {
		program, err = filepath.EvalSymlinks(program)
	}
	return filepath.Dir(program), err
}

// launchPostgreSQL retries after a crash. The backends of a killed postmaster exit on their own, and until they
// have, a new postmaster rejects the data directory and exits.
func (s *Server) launchPostgreSQL(ctx context.Context, ready func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		crashed := s.postmasterCrashed()
		err := s.Process.Start(ctx, ready)
		if !crashed || !errors.Is(err, ErrExited) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (s *Server) postmasterCrashed() bool {
	_, err := os.Stat(s.Path("data", "postmaster.pid"))
	return err == nil && !s.Running()
}

// stopPostgreSQL uses an immediate shutdown, because SIGKILL would leave backends and shared memory behind. A
// server that was killed is first restarted, which cleans up after its predecessor.
func (s *Server) stopPostgreSQL() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if s.Running() || s.postmasterCrashed() {
		// The eighth line of the lock file appears once the postmaster has its shared memory and handles signals.
		_ = s.launchPostgreSQL(ctx, func(context.Context) error { // best effort
			var pid int
			text, err := os.ReadFile(s.Path("data", "postmaster.pid"))
			_, _ = fmt.Sscan(string(text), &pid)
			if err != nil || pid != s.process.Pid || bytes.Count(text, []byte("\n")) < 8 {
				return errors.New("the postmaster is still starting")
			}
			return nil
		})
	}
	s.Stop(syscall.SIGQUIT)
}
