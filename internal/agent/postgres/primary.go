package postgres

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent"
)

const (
	// connectTimeout applies to each host, unless the DSN has connect_timeout.
	connectTimeout = 5 * time.Second
	// cancelTimeout bounds a cancel request. pgx sends one when a connection breaks, and the connection keeps its place
	// in the pool until that request has ended.
	cancelTimeout = 2 * time.Second
)

// primaryFinder directs new connections to the primary, and closes the connections to a former primary. It tries the
// address that worked last before any other. Otherwise every connection could first wait for a host that does not respond.
type primaryFinder struct {
	agent.Watchdog
	password  *agent.Password
	latest    atomic.Pointer[net.TCPAddr]
	addresses sync.Map // by host name: the []string that it last resolved to
}

// beforeConnect adapts the configuration of one connection.
func (f *primaryFinder) beforeConnect(_ context.Context, c *pgx.ConnConfig) error {
	f.preferLatest(c)
	c.Password = f.password.Fresh()
	dial := c.DialFunc
	var established atomic.Bool // once this is set, pgx dials only to send a cancel request
	c.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if established.Load() {
			return dialToCancel(ctx, dial, network, address)
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return f.Track(conn), nil
	}
	c.AfterConnect = func(_ context.Context, pg *pgconn.PgConn) error {
		established.Store(true)
		conn := pg.Conn()
		if secure, ok := conn.(*tls.Conn); ok {
			conn = secure.NetConn()
		}
		address, _ := conn.RemoteAddr().(*net.TCPAddr) // nil for a Unix socket
		f.latest.Store(address)
		f.Reached(conn, stateOf(pg).serverStart)
		return nil
	}
	return nil
}

func dialToCancel(ctx context.Context, dial pgconn.DialFunc, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	conn, err := dial(ctx, network, address)
	if err == nil {
		_ = conn.SetDeadline(time.Now().Add(cancelTimeout)) // fails only if the connection is closed
	}
	return conn, err
}

// preferLatest puts the latest address first, among the hosts and among the addresses of each host.
func (f *primaryFinder) preferLatest(c *pgx.ConnConfig) {
	latest, lookUp := f.latest.Load(), c.LookupFunc
	isLatest := func(ip string) bool { return latest != nil && latest.IP.Equal(net.ParseIP(ip)) }
	c.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		ips, err := lookUp(ctx, host)
		f.addresses.Store(host, ips)
		return rotateTo(ips, isLatest), err
	}
	hosts := append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
	hosts = rotateTo(hosts, func(h *pgconn.FallbackConfig) bool {
		stored, _ := f.addresses.Load(h.Host)
		ips, _ := stored.([]string)
		return slices.ContainsFunc(ips, isLatest) && int(h.Port) == latest.Port
	})
	c.Host, c.Port, c.TLSConfig = hosts[0].Host, hosts[0].Port, hosts[0].TLSConfig
	c.Fallbacks = hosts[1:]
}

// rotateTo returns a copy of list that begins with the first match, if there is one.
func rotateTo[T any](list []T, matches func(T) bool) []T {
	i := max(slices.IndexFunc(list, matches), 0)
	return slices.Concat(list[i:], list[:i])
}

// probe makes a connection outside of the pool, which may be full of connections that wait for an unresponsive server.
func (d *database) probe(ctx context.Context) {
	c := d.pool.Config().ConnConfig
	_ = d.primary.beforeConnect(ctx, c) // never fails
	if conn, err := pgx.ConnectConfig(ctx, c); err == nil {
		_ = conn.Close(ctx)
	}
}
