// Package rabbittest starts temporary RabbitMQ nodes for tests: real servers on free loopback ports that can
// be killed and restarted on the same data. A start takes several seconds, so tests should share a server and
// use a virtual host each.
package rabbittest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// InstallationVariable is the environment variable that selects the server to test: the prefix of an
// installation, which has lib/rabbitmq and, in bin, Erlang. The default is /usr, as in Debian.
const InstallationVariable = "ASSENT_TEST_RABBITMQ"

// MaxMessageBytes is the max_message_size of every server.
const MaxMessageBytes = 200_000

// Server is one node and its data. The user guest, with the password guest, may use every virtual host.
type Server struct {
	Address    string // 127.0.0.1:port
	TLSAddress string // accepts a client certificate, whose common name is the user for EXTERNAL
	TLS        certtest.Files

	node *localserver.RabbitMQ
}

// Start starts a server, which is killed and removed when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	s, err := New()
	if err != nil {
		t.Fatalf("start RabbitMQ: %v", err)
	}
	t.Cleanup(s.Close)
	return s
}

// New starts a server that several tests share. The caller must call Close.
func New() (*Server, error) {
	node, err := localserver.NewRabbitMQ(localserver.Options{Location: os.Getenv(InstallationVariable)})
	if err != nil {
		return nil, fmt.Errorf("%w: run `make deps`, install Debian's package rabbitmq-server, or set %s", err, InstallationVariable)
	}
	s := &Server{Address: node.Address, node: node}
	if err = s.configure(); err == nil {
		err = s.Restart()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// config is in Erlang's format, which loads faster than rabbitmq.conf.
const config = `[{rabbit, [
  {tcp_listeners, [{"127.0.0.1", %s}]},
  {ssl_listeners, [{"127.0.0.1", %s}]},
  {ssl_options, [{cacertfile, %q}, {certfile, %q}, {keyfile, %q}, {verify, verify_peer}, {fail_if_no_peer_cert, false}]},
  {auth_mechanisms, ['PLAIN', 'EXTERNAL']},
  {ssl_cert_login_from, common_name},
  {max_message_size, %d}
]}].
`

func (s *Server) configure() (err error) {
	if s.TLSAddress, err = freeport.Address(); err != nil {
		return err
	}
	if s.TLS, err = certtest.NewFiles(s.node.Dir); err != nil {
		return err
	}
	tlsPort := strings.TrimPrefix(s.TLSAddress, "127.0.0.1:")
	return errors.Join(
		s.node.WriteFile("rabbitmq.config",
			fmt.Appendf(nil, config, s.node.Port(), tlsPort, s.TLS.CA, s.TLS.ServerCert, s.TLS.ServerKey, MaxMessageBytes)),
		s.node.WriteFile("plugins", []byte("[rabbitmq_auth_mechanism_ssl, rabbitmq_recent_history_exchange].\n")),
	)
}

// Restart starts the server unless it is running, and returns when it accepts connections.
func (s *Server) Restart() error {
	return s.node.Start(context.Background(), func(ctx context.Context) error {
		if err := localserver.Listening(s.TLSAddress)(ctx); err != nil {
			return err
		}
		conn, err := amqp.Dial(s.URL("%2F"))
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// Kill simulates a crash.
func (s *Server) Kill() { s.node.Kill() }

// Shutdown stops the server gracefully.
func (s *Server) Shutdown() { s.node.Stop(syscall.SIGTERM) }

// Close kills the server and removes its data.
func (s *Server) Close() { s.node.Close() }

// URL returns guest's URL for a virtual host.
func (s *Server) URL(vhost string) string { return "amqp://guest:guest@" + s.Address + "/" + vhost }
