// Package pgtest starts throw-away PostgreSQL clusters for tests: real servers in
// temporary directories, on free loopback ports, that can be killed and started
// again on the same data.
package pgtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/demo/serveproc"
)

// Cluster is one PostgreSQL server and its data. It listens on a loopback port and on a Unix socket in its
// own directory. Any client can connect as the superuser "postgres" without a password.
type Cluster struct {
	Port int

	bin    string
	dir    string
	cred   *syscall.Credential // user to run as; nil means the current user
	cmd    *exec.Cmd
	exited chan struct{} // closed when the postmaster has exited
}

// startWait is the timeout for startup, including crash recovery. Recovery syncs every data file, which
// takes a long time on a busy machine with a slow disk.
const startWait = 3 * time.Minute

// Start creates and starts a cluster. settings are additional lines of postgresql.conf. The cluster is
// stopped and removed when the test ends.
func Start(t testing.TB, settings ...string) *Cluster {
	t.Helper()
	c, err := create(settings)
	return c.run(t, err)
}

// run starts the cluster and registers its cleanup. It fails the test if err, from creating it, is not nil.
func (c *Cluster) run(t testing.TB, err error) *Cluster {
	t.Helper()
	if c != nil {
		t.Cleanup(func() {
			c.Kill()
			_ = os.RemoveAll(c.dir)
		})
	}
	if err == nil {
		err = c.Restart()
	}
	if err != nil {
		t.Fatalf("PostgreSQL: %v", err)
	}
	return c
}

func create(settings []string) (*Cluster, error) {
	c, err := allocate()
	if err != nil {
		return c, err
	}
	out, err := c.command("initdb", "--pgdata", c.data(), "--username", "postgres", "--auth", "trust", "--encoding", "UTF8",
		"--locale", "C", "--no-sync", "--no-instructions").CombinedOutput()
	if err != nil {
		return c, fmt.Errorf("initdb: %w\n%s", err, out)
	}
	conf := append([]string{
		"max_prepared_transactions = 200", "max_connections = 100", "shared_buffers = '32MB'", "log_min_messages = warning",
		"autovacuum = off",
	}, settings...)
	if major, err := c.majorVersion(); err != nil {
		return c, err
	} else if major >= 14 {
		conf = append(conf, "recovery_init_sync_method = syncfs") // faster than syncing each file after a crash
	}
	return c, c.configure(append(c.uniqueSettings(), conf...))
}

// allocate chooses a port, a directory and a user for a new server.
func allocate() (*Cluster, error) {
	bin, err := binaries()
	if err != nil {
		return nil, err
	}
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	// Do not use t.TempDir: another user must be able to access the directory, and the path of a Unix
	// socket is limited to 107 bytes.
	dir, err := os.MkdirTemp("", "assent-pg-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{Port: port, bin: bin, dir: dir}
	if os.Geteuid() == 0 { // the server refuses to run as root
		if c.cred, err = unprivileged(); err != nil {
			return c, err
		}
		if err := os.Chown(dir, int(c.cred.Uid), int(c.cred.Gid)); err != nil {
			return c, err
		}
	}
	return c, nil
}

// freePort returns a port that no outgoing connection will take while the server is down.
func freePort() (int, error) {
	address, err := serveproc.FreeAddress()
	if err != nil {
		return 0, err
	}
	at, err := netip.ParseAddrPort(address)
	return int(at.Port()), err
}

// uniqueSettings returns the settings that are unique to this server.
func (c *Cluster) uniqueSettings() []string {
	return []string{"listen_addresses = '127.0.0.1'", fmt.Sprintf("port = %d", c.Port), fmt.Sprintf("unix_socket_directories = '%s'", c.dir)}
}

// configure appends lines to postgresql.conf. The last line for a setting wins.
func (c *Cluster) configure(lines []string) error {
	f, err := os.OpenFile(filepath.Join(c.data(), "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(strings.Join(lines, "\n") + "\n")
	return errors.Join(err, f.Close())
}

// Provide writes a file, such as server.key, into the data directory. The server's user owns it.
func (c *Cluster) Provide(name string, content []byte) error {
	path := filepath.Join(c.data(), name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		return err
	}
	if c.cred == nil {
		return nil
	}
	return os.Chown(path, int(c.cred.Uid), int(c.cred.Gid))
}

// DSN returns the superuser's connection string for a database of this cluster.
func (c *Cluster) DSN(database string) string {
	return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/%s?sslmode=disable", c.Port, database)
}

// Restart starts the server if it is not running, and returns when it accepts connections.
func (c *Cluster) Restart() error {
	ctx, cancel := context.WithTimeout(context.Background(), startWait)
	defer cancel()
	for {
		if !c.Running() {
			if err := c.launch(); err != nil {
				return err
			}
		}
		err := c.waitReady(ctx)
		// The backends of a killed postmaster exit on their own. Until they have, a new postmaster rejects
		// the data directory and exits, so retry.
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// launch starts the postmaster.
func (c *Cluster) launch() error {
	log, err := os.OpenFile(c.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close() // the child has its own descriptor
	cmd := c.command("postgres", "-D", c.data())
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // usually an error, because it is killed
		close(exited)
	}()
	c.cmd, c.exited = cmd, exited
	return nil
}

// waitReady waits until the server accepts connections. It fails if the server exits or ctx is done.
func (c *Cluster) waitReady(ctx context.Context) error {
	for {
		if c.SQL(ctx, "postgres", "SELECT 1") == nil {
			return nil
		}
		select {
		case <-c.exited:
			return fmt.Errorf("the server does not start:\n%s", c.Log())
		case <-ctx.Done():
			return fmt.Errorf("the server takes no connections:\n%s", c.Log())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Running reports whether the postmaster is running.
func (c *Cluster) Running() bool {
	if c.exited == nil {
		return false
	}
	select {
	case <-c.exited:
		return false
	default:
		return true
	}
}

// Kill simulates a crash by sending SIGKILL to the postmaster.
func (c *Cluster) Kill() { c.signal(syscall.SIGKILL) }

// Stop shuts the server down in immediate mode: all backends exit at once, without a checkpoint.
func (c *Cluster) Stop() { c.signal(syscall.SIGQUIT) }

// Shutdown shuts the server down in fast mode: it terminates the sessions, then writes a checkpoint.
func (c *Cluster) Shutdown() { c.signal(syscall.SIGINT) }

func (c *Cluster) signal(s syscall.Signal) {
	if c.Running() {
		_ = c.cmd.Process.Signal(s) // fails only if it has already exited
		<-c.exited
	}
}

// SQL runs each statement separately with psql, and stops at the first error.
func (c *Cluster) SQL(ctx context.Context, database string, statements ...string) error {
	_, err := c.Query(ctx, database, statements...)
	return err
}

// Query is like SQL, but returns the rows, unaligned and with fields separated by "|".
func (c *Cluster) Query(ctx context.Context, database string, statements ...string) (string, error) {
	args := []string{"--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set", "ON_ERROR_STOP=1", "--dbname", c.DSN(database)}
	for _, s := range statements {
		args = append(args, "--command", s)
	}
	cmd := exec.CommandContext(ctx, filepath.Join(c.bin, "psql"), args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("psql: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}

// Log returns the tail of the server's log.
func (c *Cluster) Log() string {
	text, _ := os.ReadFile(c.logFile()) // best effort
	return string(text[max(0, len(text)-4096):])
}

func (c *Cluster) data() string    { return filepath.Join(c.dir, "data") }
func (c *Cluster) logFile() string { return filepath.Join(c.dir, "server.log") }

func (c *Cluster) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(c.bin, name), args...)
	cmd.Dir = c.dir
	cmd.Env = append(os.Environ(), "LC_ALL=C", "HOME="+c.dir)
	cmd.SysProcAttr = attributes(c.cred)
	return cmd
}

// binaries returns the bin directory of the newest installed server.
func binaries() (string, error) {
	const debian = "/usr/lib/postgresql"
	versions, _ := os.ReadDir(debian) // on error, fall back to the PATH
	slices.SortFunc(versions, func(a, b os.DirEntry) int {
		x, _ := strconv.Atoi(a.Name())
		y, _ := strconv.Atoi(b.Name())
		return y - x
	})
	for _, v := range versions {
		if bin := filepath.Join(debian, v.Name(), "bin"); exists(filepath.Join(bin, "postgres")) && exists(filepath.Join(bin, "initdb")) {
			return bin, nil
		}
	}
	path, err := exec.LookPath("postgres")
	if err != nil {
		return "", errors.New("no server is installed: run `make deps`, or install Debian's package postgresql")
	}
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return "", err
	}
	return filepath.Dir(path), nil
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

func (c *Cluster) majorVersion() (int, error) {
	out, err := c.command("postgres", "--version").Output() // postgres (PostgreSQL) 15.18 (Debian …)
	if err != nil {
		return 0, fmt.Errorf("postgres --version: %w", err)
	}
	var version float64
	if _, err := fmt.Sscanf(string(out), "postgres (PostgreSQL) %f", &version); err != nil {
		return 0, fmt.Errorf("postgres --version says %q: %w", out, err)
	}
	return int(version), nil
}

// unprivileged returns a non-root user to run the server as.
func unprivileged() (*syscall.Credential, error) {
	for _, name := range []string{"postgres", "nobody"} {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, err := strconv.ParseUint(u.Uid, 10, 32)
		if err != nil {
			return nil, err
		}
		gid, err := strconv.ParseUint(u.Gid, 10, 32)
		if err != nil {
			return nil, err
		}
		return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid), NoSetGroups: true}, nil
	}
	return nil, errors.New("this process is root, and there is neither a user postgres nor nobody to run the server as")
}
