// Package redistest starts temporary Redis or Valkey servers for tests: real servers on free loopback ports
// that can be killed and restarted on the same data.
package redistest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// ProgramVariable is the environment variable that names the server program, such as valkey-server. The
// default is redis-server on the PATH.
const ProgramVariable = "ASSENT_TEST_REDIS"

// Options configures a server. By default it needs no authentication, and syncs every write.
type Options struct {
	// Args are further arguments of the server, such as "--appendfsync", "no". They override the defaults.
	Args []string
	// TLS makes Address accept only TLS, and require a client certificate. See Server.Certificates.
	TLS bool
	// ACL, if not empty, holds the rules of the user "app", such as "~*", "+@all", whose password is
	// Password. The default user then has another password, which only Client knows.
	ACL []string
}

// Password is the password of the user that Options.ACL describes.
const Password = "test-password"

// Server is one server and its data.
type Server struct {
	Address      string         // 127.0.0.1:port
	Socket       string         // path of a Unix socket, which never uses TLS
	Certificates certtest.Files // set with Options.TLS

	options       Options
	adminPassword string
	server        *localserver.Server
}

// Start starts a server, which is killed and removed when the test ends.
func Start(t testing.TB, options Options) *Server {
	t.Helper()
	s, err := New(options)
	if err != nil {
		t.Fatalf("start Redis: %v", err)
	}
	t.Cleanup(s.Close)
	return s
}

// New starts a server that several tests share. The caller must call Close.
func New(options Options) (*Server, error) {
	program, err := Program()
	if err != nil {
		return nil, err
	}
	server, err := localserver.NewRedis(localserver.Options{Location: program})
	if err != nil {
		return nil, err
	}
	s := &Server{Address: server.Address, Socket: server.Path("socket"), options: options, server: server}
	args, err := s.arguments()
	if err == nil {
		server.Command = append(server.Command, args...)
		err = s.Restart()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Program returns the path of the server program.
func Program() (string, error) {
	path, err := exec.LookPath(cmp.Or(os.Getenv(ProgramVariable), "redis-server"))
	if err != nil {
		return "", fmt.Errorf("%w: run `make deps`, or set %s to the server program", err, ProgramVariable)
	}
	return path, nil
}

// arguments returns what the options add to the server's default arguments.
func (s *Server) arguments() (args []string, err error) {
	args = []string{"--unixsocket", s.Socket, "--databases", "256"}
	if s.options.TLS {
		if s.Certificates, err = certtest.NewFiles(s.server.Dir); err != nil {
			return nil, err
		}
		c := s.Certificates
		args = append(args, "--port", "0", "--tls-port", s.server.Port(), "--tls-cert-file", c.ServerCert,
			"--tls-key-file", c.ServerKey, "--tls-ca-cert-file", c.CA)
	}
	if len(s.options.ACL) > 0 {
		s.adminPassword = "admin-" + Password
		args = slices.Concat(args, []string{"--requirepass", s.adminPassword, "--user", "app", "on", ">" + Password}, s.options.ACL)
	}
	return append(args, s.options.Args...), nil
}

// DSN returns the URL of a database, from 0 to 255. With Options.ACL it is that of the user "app".
func (s *Server) DSN(database int) string {
	scheme, user := "redis://", ""
	if s.options.TLS {
		scheme = "rediss://"
	}
	if len(s.options.ACL) > 0 {
		user = "app:" + Password + "@"
	}
	return scheme + user + s.Address + "/" + strconv.Itoa(database)
}

// Client returns a client with all rights for a database. It is closed when the test ends.
func (s *Server) Client(t testing.TB, database int) *redis.Client {
	client := s.newClient(database)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func (s *Server) newClient(database int) *redis.Client {
	return redis.NewClient(&redis.Options{
		Network: "unix", Addr: s.Socket, Password: s.adminPassword, DB: database,
		Protocol: 2, MaxRetries: -1, ReadTimeout: time.Minute,
	})
}

// Restart starts the server unless it is running, and returns once it has loaded its data.
func (s *Server) Restart() error {
	return s.server.Start(context.Background(), func(ctx context.Context) error {
		conn, err := net.Dial("unix", s.Socket) // the client would log every failed attempt
		if err != nil {
			return err
		}
		client := s.newClient(0)
		return errors.Join(conn.Close(), client.Ping(ctx).Err(), client.Close())
	})
}

// Kill simulates a crash.
func (s *Server) Kill() { s.server.Kill() }

// Dir returns the directory of the server's data.
func (s *Server) Dir() string { return s.server.Dir }

// Close kills the server and removes its data.
func (s *Server) Close() { s.server.Close() }
