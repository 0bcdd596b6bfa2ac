// Package pgtest starts throw-away PostgreSQL clusters for tests: real servers in
// temporary directories, on free loopback ports, that can be killed and started
// again on the same data.
package pgtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// ProgramsVariable names the directory of the server's programs. Without it, the newest installed server is used.
const ProgramsVariable = "ASSENT_TEST_POSTGRESQL"

// Cluster is one PostgreSQL server and its data. It listens on a loopback port and on a Unix socket in its
// own directory. Any client can connect as the superuser "postgres" without a password.
type Cluster struct {
	Port int

	server *localserver.Server
}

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
		t.Cleanup(c.server.Close)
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
	if err := c.unpackNewData(); err != nil {
		return c, err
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
	return c, c.configure(conf)
}

// newData is the archive of a data directory that initdb has just created. Unpacking it takes a fraction of initdb's CPU time.
// All clusters of a test process thus have the same system identifier.
var newData = sync.OnceValues(func() ([]byte, error) {
	c, err := allocate()
	if err != nil {
		return nil, err
	}
	defer c.server.Close()
	if err := c.server.Initialize(context.Background()); err != nil {
		return nil, err
	}
	return c.server.Cmd(context.Background(), "tar", "-cf", "-", "data").Output()
})

func (c *Cluster) unpackNewData() error {
	archive, err := newData()
	if err != nil {
		return err
	}
	tar := c.server.Cmd(context.Background(), "tar", "-xf", "-") // as the server's user, who must own the files
	tar.Stdin = bytes.NewReader(archive)
	if out, err := tar.CombinedOutput(); err != nil {
		return fmt.Errorf("unpack the data directory: %w: %s", err, out)
	}
	c.server.Init = nil
	return nil
}

// allocate configures a new server, without creating its data directory.
func allocate() (*Cluster, error) {
	server, err := localserver.NewPostgreSQL(localserver.Options{Location: os.Getenv(ProgramsVariable)})
	if err != nil {
		return nil, fmt.Errorf("%w: run `make deps`, or install Debian's package postgresql", err)
	}
	port, err := strconv.Atoi(server.Port())
	return &Cluster{Port: port, server: server}, err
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
	return c.server.WriteFile(filepath.Join("data", name), content)
}

// DSN returns the superuser's connection string for a database of this cluster.
func (c *Cluster) DSN(database string) string {
	return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/%s?sslmode=disable", c.Port, database)
}

// Restart starts the server if it is not running, and returns when it accepts connections.
func (c *Cluster) Restart() error {
	return c.server.Start(context.Background(), c.ping)
}

func (c *Cluster) ping(ctx context.Context) error { return c.SQL(ctx, "postgres", "SELECT 1") }

// Running reports whether the postmaster is running.
func (c *Cluster) Running() bool { return c.server.Running() }

// Signal sends a signal, such as SIGSTOP, to all of the server's processes.
func (c *Cluster) Signal(signal syscall.Signal) { c.server.SignalWithChildren(signal) }

// Kill simulates a crash by sending SIGKILL to the postmaster.
func (c *Cluster) Kill() { c.server.Stop(syscall.SIGKILL) }

// Stop shuts the server down in immediate mode: all backends exit at once, without a checkpoint.
func (c *Cluster) Stop() { c.server.Stop(syscall.SIGQUIT) }

// Shutdown shuts the server down in fast mode: it terminates the sessions, then writes a checkpoint.
func (c *Cluster) Shutdown() { c.server.Stop(syscall.SIGINT) }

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
	cmd := exec.CommandContext(ctx, c.program("psql"), args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("psql: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}

// Log returns the tail of the server's log.
func (c *Cluster) Log() string { return c.server.Log() }

func (c *Cluster) data() string { return c.server.Path("data") }

// program returns the path of a program of the server's installation.
func (c *Cluster) program(name string) string {
	return filepath.Join(filepath.Dir(c.server.Command[0]), name)
}

// command returns a command that runs such a program as the server's user.
func (c *Cluster) command(name string, args ...string) *exec.Cmd {
	return c.server.Cmd(context.Background(), append([]string{c.program(name)}, args...)...)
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
