package bench

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

var errNotLoopback = errors.New("statements are not counted: every DSN must have a loopback address, and must not require TLS")

func (c *OrdersConfig) countStatements(ctx context.Context, s *shop) (int64, error) {
	switch {
	case s.engine.mysql:
		return s.mysqlStatements(ctx)
	case c.relayed != nil:
		return c.relayed.Load(), nil
	}
	return 0, nil
}

// mysqlStatements returns the number of statements that all clients have sent to the shop's servers. A procedure's call
// counts as one.
func (s *shop) mysqlStatements(ctx context.Context) (total int64, err error) {
	counted := map[string]bool{}
	for _, db := range s.dbs {
		var server string
		if err := db.QueryRowContext(ctx, `SELECT CONCAT_WS(' ', @@hostname, @@port, @@server_id)`).Scan(&server); err != nil {
			return 0, err
		}
		if counted[server] {
			continue
		}
		var statements int64
		if err := db.QueryRowContext(ctx, `SHOW GLOBAL STATUS LIKE 'Questions'`).Scan(new(string), &statements); err != nil {
			return 0, err
		}
		counted[server] = true
		total += statements
	}
	return total, nil
}

// countPostgresStatements adds the statements of each form to a report. PostgreSQL has no counter for them, so relays
// count the server's responses. The relays would lower the rates, and therefore get a short run of their own.
func countPostgresStatements(ctx context.Context, cfg OrdersConfig, report *OrdersReport) error {
	servers := cfg.DSNs
	cfg.DSNs, cfg.Dir, cfg.Rounds, cfg.relayed = nil, "", 1, new(atomic.Int64)
	cfg.Duration, cfg.Warmup = min(cfg.Duration, time.Second), min(cfg.Warmup, time.Second/2)
	for _, dsn := range servers {
		server, err := pgx.ParseConfig(dsn)
		if err != nil || !allowsRelay(server) {
			return errNotLoopback
		}
		address, stop, err := startRelay(ctx, net.JoinHostPort(server.Host, strconv.Itoa(int(server.Port))),
			func(ctx context.Context, to, from net.Conn) { copyDelayed(ctx, to, from, 0) },
			func(_ context.Context, to, from net.Conn) {
				defer to.Close()
				countCompletions(io.TeeReader(from, to), cfg.relayed)
			})
		if err != nil {
			return err
		}
		defer stop()
		user := url.UserPassword(server.User, server.Password)
		relay := url.URL{Scheme: "postgres", User: user, Host: address, Path: "/" + server.Database, RawQuery: "sslmode=disable"}
		cfg.DSNs = append(cfg.DSNs, relay.String())
	}
	counted, err := measureOrders(ctx, cfg, io.Discard)
	if err != nil {
		return err
	}
	for i, form := range counted.Forms {
		report.Forms[i].Statements = form.Statements
	}
	return nil
}

// allowsRelay reports whether a server may be used without TLS, which would hide its responses from a relay.
func allowsRelay(server *pgx.ConnConfig) bool {
	plain := server.TLSConfig == nil
	for _, fallback := range server.Fallbacks { // as with sslmode=prefer
		plain = plain || fallback.TLSConfig == nil
	}
	return plain && (server.Host == "localhost" || net.ParseIP(server.Host).IsLoopback())
}

// countCompletions counts the CommandComplete messages of a PostgreSQL server, until its stream ends.
func countCompletions(server io.Reader, count *atomic.Int64) {
	const lengthBytes = 4 // a message is its type, its length including these bytes, and its body
	messages := bufio.NewReader(server)
	for header := make([]byte, 1+lengthBytes); ; {
		if _, err := io.ReadFull(messages, header); err != nil {
			return
		}
		if header[0] == 'C' {
			count.Add(1)
		}
		if _, err := messages.Discard(int(binary.BigEndian.Uint32(header[1:])) - lengthBytes); err != nil {
			return
		}
	}
}
