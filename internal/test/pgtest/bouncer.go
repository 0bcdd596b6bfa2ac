package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Bouncer is a PgBouncer in front of a server.
type Bouncer struct {
	Port int
}

// Bouncer starts a PgBouncer that forwards all connections to this server as the superuser. settings are
// additional lines of its [pgbouncer] section. It is stopped when the test ends.
func (c *Cluster) Bouncer(t testing.TB, settings ...string) *Bouncer {
	t.Helper()
	b, err := c.startBouncer(t, settings)
	if err != nil {
		t.Fatalf("PgBouncer: %v", err)
	}
	return b
}

func (c *Cluster) startBouncer(t testing.TB, settings []string) (*Bouncer, error) {
	bin, err := exec.LookPath("pgbouncer")
	if err != nil {
		if bin = "/usr/sbin/pgbouncer"; !exists(bin) { // /usr/sbin is not on every user's PATH
			return nil, errors.New("it is not installed: run `make deps`, or install Debian's package pgbouncer")
		}
	}
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	conf := append([]string{
		"[databases]", fmt.Sprintf("* = host=127.0.0.1 port=%d user=postgres", c.Port),
		"[pgbouncer]", "listen_addr = 127.0.0.1", fmt.Sprintf("listen_port = %d", port), "unix_socket_dir =", "auth_type = any",
	}, settings...)
	name := fmt.Sprintf("bouncer-%d", port)
	ini, logFile := filepath.Join(c.dir, name+".ini"), filepath.Join(c.dir, name+".log")
	if err := os.WriteFile(ini, []byte(strings.Join(conf, "\n")+"\n"), 0o644); err != nil {
		return nil, err
	}
	log, err := os.Create(logFile)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the child has its own descriptor
	cmd := c.command("postgres", ini)
	cmd.Path, cmd.Args[0] = bin, bin
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // usually an error, because it is killed
		close(exited)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // fails only if it has already exited
		<-exited
	})
	b := &Bouncer{Port: port}
	ctx, cancel := context.WithTimeout(t.Context(), startWait)
	defer cancel()
	for {
		err := c.at(port).SQL(ctx, "postgres", "SELECT 1")
		if err == nil {
			return b, nil
		}
		select {
		case <-exited:
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
			continue
		}
		text, _ := os.ReadFile(logFile) // best effort
		return nil, fmt.Errorf("it takes no connections: %w\n%s", err, text)
	}
}

// at returns a handle that connects to this cluster through another port.
func (c *Cluster) at(port int) *Cluster {
	return &Cluster{Port: port, bin: c.bin, dir: c.dir, cred: c.cred}
}

// DSN returns the connection string for a database behind the PgBouncer.
func (b *Bouncer) DSN(database string) string { return (&Cluster{Port: b.Port}).DSN(database) }
