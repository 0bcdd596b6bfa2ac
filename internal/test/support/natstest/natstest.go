// Package natstest starts temporary NATS servers with JetStream for tests: real servers on free loopback
// ports that can be killed and restarted on the same data. scripts/install-nats.sh builds the program.
package natstest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// ProgramVariable is the environment variable that names the nats-server program. The default is
// bin/nats-server in the checkout, and then the PATH.
const ProgramVariable = "ASSENT_TEST_NATS"

// Server is one server and its data. By default it needs no authentication, and syncs every message.
type Server struct {
	Address string // 127.0.0.1:port

	server *localserver.Server
}

// Start starts a server, which is killed and removed when the test ends. config holds further lines of
// its configuration file.
func Start(t testing.TB, config ...string) *Server {
	t.Helper()
	s, err := New(config...)
	if err != nil {
		t.Fatalf("start NATS: %v", err)
	}
	t.Cleanup(s.Close)
	return s
}

// New starts a server that several tests share. The caller must call Close.
func New(config ...string) (*Server, error) {
	program, err := Program()
	if err != nil {
		return nil, err
	}
	server, err := localserver.NewNATS(localserver.Options{Location: program})
	if err != nil {
		return nil, err
	}
	s := &Server{Address: server.Address, server: server}
	if err = localserver.ConfigureNATS(server, config...); err == nil {
		err = s.Restart()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// StartCluster starts three servers that form a cluster, and waits until JetStream has a leader.
func StartCluster(t testing.TB) []*Server {
	t.Helper()
	listeners := make([]string, 3)
	for i := range listeners {
		var err error
		if listeners[i], err = freeport.Address(); err != nil {
			t.Fatal(err)
		}
	}
	routes := `"nats://` + strings.Join(listeners, `", "nats://`) + `"`
	var servers []*Server
	for i, listener := range listeners {
		servers = append(servers,
			Start(t, fmt.Sprintf("server_name: n%d", i), fmt.Sprintf("cluster { name: test, listen: %q, routes: [%s] }", listener, routes)))
	}
	js := servers[0].Connect(t)
	err := servers[0].server.Start(t.Context(), func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := js.AccountInfo(ctx)
		return err
	})
	if err != nil {
		t.Fatalf("start a NATS cluster: %v", err)
	}
	return servers
}

// Program returns the path of nats-server.
func Program() (string, error) {
	if path := os.Getenv(ProgramVariable); path != "" {
		return exec.LookPath(path)
	}
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if path, err := exec.LookPath(filepath.Join(dir, "bin", "nats-server")); err == nil {
			return path, nil
		}
	}
	if path, err := exec.LookPath("nats-server"); err == nil {
		return path, nil
	}
	return "", errors.New("no server is installed: run scripts/install-nats.sh, or set " + ProgramVariable)
}

// Reload replaces the further lines of the configuration file. A running server applies them shortly after.
func (s *Server) Reload(config ...string) error {
	err := localserver.ConfigureNATS(s.server, config...)
	s.server.Signal(syscall.SIGHUP)
	return err
}

// URL returns the server's URL, without credentials.
func (s *Server) URL() string { return "nats://" + s.Address }

// Restart starts the server unless it is running, and returns when it accepts connections.
func (s *Server) Restart() error {
	return s.server.Start(context.Background(), func(context.Context) error {
		conn, err := net.Dial("tcp", s.Address)
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
		_, err = bufio.NewReader(conn).ReadString('\n') // INFO
		return err
	})
}

// Kill simulates a crash.
func (s *Server) Kill() { s.server.Kill() }

// Shutdown stops the server gracefully.
func (s *Server) Shutdown() { s.server.Stop(syscall.SIGINT) }

// Close kills the server and removes its data.
func (s *Server) Close() { s.server.Close() }

// Connect returns a client that survives restarts of the server, and is closed when the test ends.
func (s *Server) Connect(t testing.TB, options ...nats.Option) jetstream.JetStream {
	t.Helper()
	defaults := []nats.Option{nats.MaxReconnects(-1), nats.ReconnectWait(50 * time.Millisecond), nats.Timeout(time.Minute)}
	conn, err := nats.Connect(s.URL(), append(defaults, options...)...)
	if err != nil {
		t.Fatalf("connect to NATS: %v", err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return js
}

// Messages returns all messages of a stream in order, as a consumer receives them.
func Messages(ctx context.Context, js jetstream.JetStream, stream string) ([]jetstream.Msg, error) {
	// The count comes from the stream's leader. The consumer may run on a replica that has not caught up yet.
	s, err := js.Stream(ctx, stream)
	if err != nil {
		return nil, err
	}
	count := s.CachedInfo().State.Msgs
	consumer, err := s.CreateConsumer(ctx,
		jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, InactiveThreshold: time.Minute})
	if err != nil {
		return nil, err
	}
	var messages []jetstream.Msg
	if count > 0 {
		batch, err := consumer.Fetch(int(count), jetstream.FetchMaxWait(time.Minute))
		if err != nil {
			return nil, err
		}
		for m := range batch.Messages() {
			messages = append(messages, m)
		}
		if uint64(len(messages)) != count {
			return nil, errors.Join(fmt.Errorf("received %d of %d messages", len(messages), count), batch.Error())
		}
	}
	return messages, s.DeleteConsumer(ctx, consumer.CachedInfo().Name)
}
