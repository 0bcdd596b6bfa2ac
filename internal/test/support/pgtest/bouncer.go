package pgtest

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/testbed/freeport"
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
		if bin, err = exec.LookPath("/usr/sbin/pgbouncer"); err != nil { // /usr/sbin is not on every user's PATH
			return nil, errors.New("it is not installed: run `make deps`, or install Debian's package pgbouncer")
		}
	}
	address, err := freeport.Address()
	if err != nil {
		return nil, err
	}
	port := int(netip.MustParseAddrPort(address).Port())
	conf := append([]string{
		"[databases]", fmt.Sprintf("* = host=127.0.0.1 port=%d user=postgres", c.Port),
		"[pgbouncer]", "listen_addr = 127.0.0.1", fmt.Sprintf("listen_port = %d", port), "unix_socket_dir =", "auth_type = any",
	}, settings...)
	name := fmt.Sprintf("bouncer-%d", port)
	if err := c.server.WriteFile(name+".ini", []byte(strings.Join(conf, "\n")+"\n")); err != nil {
		return nil, err
	}
	bouncer := c.server.Companion(name+".log", bin, name+".ini")
	bouncer.Address = fmt.Sprint("127.0.0.1:", port)
	t.Cleanup(bouncer.Kill)
	return &Bouncer{Port: port}, bouncer.Start(t.Context(), c.at(port).ping)
}

// at returns a handle that connects to this cluster through another port.
func (c *Cluster) at(port int) *Cluster {
	return &Cluster{Port: port, server: c.server}
}

// DSN returns the connection string for a database behind the PgBouncer.
func (b *Bouncer) DSN(database string) string { return (&Cluster{Port: b.Port}).DSN(database) }
