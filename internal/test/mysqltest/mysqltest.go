// Package mysqltest starts temporary MariaDB or MySQL servers for tests: real servers on free loopback
// ports that can be killed and restarted on the same data. See InstallationVariable.
package mysqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent/internal/demo/serveproc"
)

// Options configure a server. The zero value is a durable server without a binary log.
type Options struct {
	Binlog bool     // write a binary log, with sync_binlog=1
	TLS    bool     // offer TLS; see Server.TLS
	Flags  []string // further flags, which override the defaults
}

// Server is one server and its data. The account root has no password.
type Server struct {
	Address string // 127.0.0.1:port
	Socket  string // the path of the Unix socket
	MariaDB bool   // false for MySQL
	TLS     Certificates

	program   string
	flags     []string
	dir       string
	databases atomic.Int64
	process   *os.Process
	exited    chan struct{}
}

// startTimeout includes crash recovery on a busy machine.
const startTimeout = 3 * time.Minute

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
	in, err := installed()
	if err != nil {
		return nil, err
	}
	address, err := serveproc.FreeAddress()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "assent-mysql-") // t.TempDir may be too long for a socket's path
	if err != nil {
		return nil, err
	}
	s := &Server{Address: address, Socket: filepath.Join(dir, "socket"), MariaDB: in.mariaDB, program: in.server, dir: dir}
	if err = s.configure(in, options); err == nil {
		err = s.Restart()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Server) configure(in *installation, options Options) error {
	data := filepath.Join(s.dir, "data")
	host, port, _ := strings.Cut(s.Address, ":")
	s.flags = append([]string{
		"--no-defaults", "--datadir=" + data, "--tmpdir=" + s.dir, "--socket=" + s.Socket, "--pid-file=" + filepath.Join(s.dir, "pid"),
		"--bind-address=" + host, "--port=" + port, "--server-id=" + port, "--max-connections=300",
	}, in.storageFlags()...)
	if !s.MariaDB {
		s.flags = append(s.flags, "--mysqlx=OFF") // it would listen on all addresses
	}
	if options.Binlog {
		s.flags = append(s.flags, "--log-bin=binlog", "--sync-binlog=1")
	} else {
		s.flags = append(s.flags, "--skip-log-bin")
	}
	if options.TLS {
		flags, err := s.enableTLS()
		if err != nil {
			return err
		}
		s.flags = append(s.flags, flags...)
	}
	s.flags = append(s.flags, options.Flags...)
	return os.CopyFS(data, os.DirFS(in.template))
}

// Close kills the server and removes its data.
func (s *Server) Close() {
	s.Kill()
	_ = os.RemoveAll(s.dir)
}

// Restart starts the server unless it is running, and returns when it accepts connections. flags apply
// to this run only.
func (s *Server) Restart(flags ...string) error {
	if !s.Running() {
		if err := s.launch(flags); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for {
		err := s.SQL(ctx, "", "DO 1")
		if err == nil {
			return nil
		}
		select {
		case <-s.exited:
			return fmt.Errorf("the server exited:\n%s", s.Log())
		case <-ctx.Done():
			return fmt.Errorf("the server accepts no connections: %w\n%s", err, s.Log())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (s *Server) launch(flags []string) error {
	log, err := os.OpenFile(s.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the child has its own descriptor
	cmd := exec.Command(s.program, slices.Concat(s.flags, flags)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = s.dir, log, log, attributes()
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // usually an error, because it is killed
		close(exited)
	}()
	s.process, s.exited = cmd.Process, exited
	return nil
}

// Running reports whether the server's process is running.
func (s *Server) Running() bool {
	select {
	case <-s.exited:
		return false
	default:
		return s.exited != nil
	}
}

// Kill simulates a crash with SIGKILL.
func (s *Server) Kill() { s.signal(syscall.SIGKILL) }

// Shutdown stops the server cleanly.
func (s *Server) Shutdown() { s.signal(syscall.SIGTERM) }

func (s *Server) signal(signal syscall.Signal) {
	if s.Running() {
		_ = s.process.Signal(signal) // fails only if it has already exited
		<-s.exited
	}
}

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
func (s *Server) Log() string {
	text, _ := os.ReadFile(s.logFile()) // best effort
	return string(text[max(0, len(text)-4096):])
}

func (s *Server) logFile() string { return filepath.Join(s.dir, "server.log") }
