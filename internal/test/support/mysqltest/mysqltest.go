// Package mysqltest starts temporary MariaDB or MySQL servers for tests: real servers on free loopback
// ports that can be killed and restarted on the same data. See InstallationVariable.
package mysqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// InstallationVariable is the environment variable that selects the server to test: the prefix of an
// installation, which has bin/mysqld or bin/mariadbd. The default is the system's server.
const InstallationVariable = "ASSENT_TEST_MYSQL"

// Options configure a server. The zero value is a durable server without a binary log.
type Options struct {
	Binlog bool     // write a binary log, with sync_binlog=1
	TLS    bool     // offer TLS; see Server.TLS
	Flags  []string // further flags, which override the defaults

	Default bool // ignore InstallationVariable, and start the installed MariaDB
}

// Server is one server and its data. The account root has no password.
type Server struct {
	Address string         // 127.0.0.1:port
	Socket  string         // the path of the Unix socket
	MariaDB bool           // false for MySQL
	TLS     certtest.Files // set with Options.TLS

	server    *localserver.Server
	command   []string // without the flags of a single run
	databases atomic.Int64
}

// Start starts a server, which is killed and removed when the test ends.
func Start(t testing.TB, options Options) *Server {
	t.Helper()
	s, err := New(options)
	if err != nil {
		t.Fatalf("start MySQL: %v", err)
	}
	t.Cleanup(s.Close)
	return s
}

// New starts a server that several tests share. The caller must call Close.
func New(options Options) (*Server, error) {
	location := os.Getenv(InstallationVariable)
	if options.Default {
		location = ""
	}
	server, err := localserver.NewMySQL(context.Background(), localserver.Options{Location: location})
	if err != nil {
		return nil, fmt.Errorf("%w: run `make deps`, install Debian's package mariadb-server, or set %s", err, InstallationVariable)
	}
	s := &Server{Address: server.Address, Socket: server.Path("socket"), MariaDB: server.Name == "MariaDB", server: server}
	if err = s.configure(options); err == nil {
		err = s.Restart()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Server) configure(options Options) error {
	s.command = s.server.Command
	if options.Binlog {
		s.command = append(slices.DeleteFunc(s.command, func(flag string) bool { return flag == "--skip-log-bin" }),
			"--log-bin=binlog", "--sync-binlog=1")
	}
	if options.TLS {
		files, err := certtest.NewFiles(s.server.Dir)
		if err != nil {
			return err
		}
		s.TLS = files
		s.command = append(s.command, "--ssl-ca="+files.CA, "--ssl-cert="+files.ServerCert, "--ssl-key="+files.ServerKey)
	}
	s.command = append(s.command, options.Flags...)
	return initialize(s.server)
}

// Close kills the server and removes its data.
func (s *Server) Close() { s.server.Close() }

// Restart starts the server unless it is running, and returns when it accepts connections. flags apply
// to this run only.
func (s *Server) Restart(flags ...string) error {
	s.server.Command = slices.Concat(s.command, flags)
	return s.server.Start(context.Background(), func(ctx context.Context) error { return s.SQL(ctx, "", "DO 1") })
}

// Running reports whether the server's process is running.
func (s *Server) Running() bool { return s.server.Running() }

// Signal sends a signal, such as SIGSTOP, to the server.
func (s *Server) Signal(signal syscall.Signal) { s.server.Signal(signal) }

// Kill simulates a crash with SIGKILL.
func (s *Server) Kill() { s.server.Kill() }

// Shutdown stops the server cleanly.
func (s *Server) Shutdown() { s.server.Stop(syscall.SIGTERM) }

// DSN returns root's DSN for a database, in the Go driver's format and without parameters.
func (s *Server) DSN(database string) string { return "root@tcp(" + s.Address + ")/" + database }

// Database creates a database with a new name, runs statements in it, and returns the name.
func (s *Server) Database(t testing.TB, statements ...string) string {
	t.Helper()
	name := fmt.Sprintf("test%d", s.databases.Add(1))
	setup := []string{"CREATE DATABASE " + name + " CHARACTER SET utf8mb4", "USE " + name}
	if err := s.SQL(t.Context(), "", append(setup, statements...)...); err != nil {
		t.Fatal(err)
	}
	return name
}

// Open returns a pool of root's connections to a database, which is closed when the test ends.
// database may end in DSN parameters.
func (s *Server) Open(t testing.TB, database string) *sql.DB {
	t.Helper()
	db, err := open(s.DSN(database))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func open(dsn string) (*sql.DB, error) {
	cfg, err := mysql.ParseDSN(dsn)
	if err != nil {
		return nil, err
	}
	cfg.Logger = &mysql.NopLogger{} // tests break connections on purpose
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

// SQL runs statements as root in one new session, and stops at the first error. database may be empty.
func (s *Server) SQL(ctx context.Context, database string, statements ...string) error {
	_, err := s.Query(ctx, database, statements...)
	return err
}

// Query is like SQL, but returns the rows, one per line and with fields separated by "|". NULL is empty.
func (s *Server) Query(ctx context.Context, database string, statements ...string) (string, error) {
	db, err := open("root@unix(" + s.Socket + ")/" + database) // works even if the server requires TLS
	if err != nil {
		return "", err
	}
	defer db.Close()
	conn, err := db.Conn(ctx)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	var lines []string
	for _, statement := range statements {
		if lines, err = appendRows(ctx, lines, conn, statement); err != nil {
			return "", fmt.Errorf("%s: %w", statement, err)
		}
	}
	return strings.Join(lines, "\n"), nil
}

func appendRows(ctx context.Context, lines []string, conn *sql.Conn, statement string) ([]string, error) {
	rows, err := conn.QueryContext(ctx, statement)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	for err == nil && rows.Next() {
		values, fields := make([]any, len(columns)), make([]string, len(columns))
		for i := range values {
			values[i] = new(sql.NullString)
		}
		err = rows.Scan(values...)
		for i, v := range values {
			fields[i] = v.(*sql.NullString).String
		}
		lines = append(lines, strings.Join(fields, "|"))
	}
	return lines, errors.Join(err, rows.Err())
}

// Log returns the tail of the server's log.
func (s *Server) Log() string { return s.server.Log() }
