// Package rabbittest starts temporary RabbitMQ nodes for tests: real servers on free loopback ports that can
// be killed and restarted on the same data. A start takes several seconds, so tests should share a server and
// use a virtual host each.
package rabbittest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/demo/serveproc"
	"github.com/assent-tx/assent/internal/test/brokertest"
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
	TLS        brokertest.Certificates

	// Distribution and Cookie give Erlang programs access to the node.
	Distribution, Cookie string

	epmd, node brokertest.Process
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
	dir, err := os.MkdirTemp("", "assent-rabbitmq-")
	if err != nil {
		return nil, err
	}
	s := &Server{Cookie: rand.Text(), node: brokertest.Process{Dir: dir, LogFile: filepath.Join(dir, "server.log")}}
	if err = s.configure(dir); err == nil {
		err = s.Restart()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func prefix() string {
	if dir := os.Getenv(InstallationVariable); dir != "" {
		return dir
	}
	return "/usr"
}

// erlang returns the path of one of Erlang's programs.
func erlang(name string) string {
	if path, err := exec.LookPath(filepath.Join(prefix(), "lib", "erlang", "bin", name)); err == nil {
		return path
	}
	return filepath.Join(prefix(), "bin", name)
}

// startScript returns RabbitMQ's own start script. Debian's /usr/sbin/rabbitmq-server would switch users.
func startScript() (string, error) {
	for _, dir := range []string{"sbin", "bin"} {
		if path, err := exec.LookPath(filepath.Join(prefix(), "lib", "rabbitmq", dir, "rabbitmq-server")); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("no server is installed in %s: run `make deps`, install Debian's package rabbitmq-server, or set %s", prefix(), InstallationVariable)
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

func (s *Server) configure(dir string) error {
	script, err := startScript()
	if err != nil {
		return err
	}
	var epmd string
	for _, address := range []*string{&s.Address, &s.TLSAddress, &s.Distribution, &epmd} {
		if *address, err = serveproc.FreeAddress(); err != nil {
			return err
		}
	}
	if s.TLS, err = brokertest.NewCertificates(dir); err != nil {
		return err
	}
	port := func(address string) string { return strings.TrimPrefix(address, "127.0.0.1:") }
	path := func(name string) string { return filepath.Join(dir, name) }
	s.node.Command = []string{script}
	s.node.Env = []string{
		"HOME=" + dir, "PATH=" + filepath.Join(prefix(), "bin") + ":" + os.Getenv("PATH"), "LC_ALL=C.UTF-8",
		"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + port(epmd), "ERL_CRASH_DUMP_SECONDS=0",
		// One scheduler and no busy waiting, also in the helper VMs that the node starts.
		"ERL_AFLAGS=+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_SERVER_ERL_ARGS=-noinput",
		"RABBITMQ_ALLOW_INPUT=true", // makes the script exec the VM, so that signals reach it
		"RABBITMQ_NODENAME=rabbit@localhost", "RABBITMQ_DIST_PORT=" + port(s.Distribution),
		"RABBITMQ_CONF_ENV_FILE=" + path("absent"), "RABBITMQ_ADVANCED_CONFIG_FILE=" + path("absent.config"),
		"RABBITMQ_CONFIG_FILE=" + path("rabbitmq.config"), "RABBITMQ_ENABLED_PLUGINS_FILE=" + path("plugins"),
		"RABBITMQ_MNESIA_BASE=" + path("data"), "RABBITMQ_LOG_BASE=" + dir, "RABBITMQ_LOGS=-",
	}
	err = errors.Join(
		os.WriteFile(path("rabbitmq.config"), fmt.Appendf(nil, config, port(s.Address), port(s.TLSAddress), s.TLS.CA, s.TLS.ServerCert, s.TLS.ServerKey, MaxMessageBytes), 0o600),
		os.WriteFile(path("plugins"), []byte("[rabbitmq_auth_mechanism_ssl].\n"), 0o600),
		os.WriteFile(path(".erlang.cookie"), []byte(s.Cookie), 0o400),
	)
	if err != nil {
		return err
	}
	// Without a port mapper of its own, the node would leave a daemon behind.
	s.epmd = brokertest.Process{Command: []string{erlang("epmd"), "-port", port(epmd), "-address", "127.0.0.1"}, Dir: dir, LogFile: path("epmd.log")}
	return s.epmd.Start(func() error { return listening(epmd) })
}

func listening(address string) error {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// Restart starts the server unless it is running, and returns when it accepts connections.
func (s *Server) Restart() error {
	return s.node.Start(func() error {
		if err := listening(s.TLSAddress); err != nil {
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
func (s *Server) Kill() { s.node.Stop(syscall.SIGKILL) }

// Shutdown stops the server gracefully.
func (s *Server) Shutdown() { s.node.Stop(syscall.SIGTERM) }

// Close kills the server and removes its data.
func (s *Server) Close() {
	s.Kill()
	s.epmd.Stop(syscall.SIGKILL)
	_ = os.RemoveAll(s.node.Dir)
}

// Log returns the end of the server's log.
func (s *Server) Log() string { return s.node.Log() }

// URL returns guest's URL for a virtual host.
func (s *Server) URL(vhost string) string { return "amqp://guest:guest@" + s.Address + "/" + vhost }
