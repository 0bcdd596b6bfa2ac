// Package assenttest helps to test code that runs transactions. It gives each test its own in-process
// coordinator, and fake services that vote and act as the test configures:
//
//	func TestSoldOut(t *testing.T) {
//		c := assenttest.Start(t)
//		bank, stock := c.Service("bank"), c.Service("stock")
//		stock.Answer(assenttest.No("sold out"))
//
//		err := order(t.Context(), c.Client, "book") // the code under test
//		// err has the reason, and the payment is rolled back: bank.RolledBack(1)
//	}
//
// The coordinator is the real one, so locks, timeouts and retries behave as in production. Add your own
// services with Serve or Register, and databases with StartAgent. To test a participant on its own, use rm/rmtest.
// A unit test of a local commit needs only a Recorder.
package assenttest

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/sdk/testcluster"
	"github.com/assent-tx/assent/participant"
)

// Coordinator runs in the test's process until the test ends.
type Coordinator struct {
	// URL is the base URL of the REST API. Use it for assent.Config.Endpoints, for services that register
	// themselves, and for code that reads ASSENT_URL (with t.Setenv).
	URL    string
	Client *assent.Client

	t       testing.TB
	mu      sync.Mutex
	servers []*httptest.Server // the services' servers
}

// Start starts a coordinator and waits until it is ready. It listens on loopback, logs to the test, and
// discards its state when the test ends. Parallel tests each start their own.
func Start(t testing.TB) *Coordinator {
	t.Helper()
	fatal := make(chan error, 1)
	m, err := node.New(t.Context(), node.Config{
		Data: t.TempDir(), Name: "test", HTTP: "127.0.0.1:0",
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		Node:   driver.Config{LowSpace: func() bool { return false }},
		Log:    replog.Config{ClusterID: testcluster.NewID(), OnFatal: func(err error) { fatal <- err }},

		History: history.Config{MaxAge: history.DefaultMaxAge, MaxBytes: 64 << 20},
	})
	if err != nil {
		t.Fatalf("assenttest: %v", err)
	}
	c := &Coordinator{URL: m.URL(), t: t}
	t.Cleanup(func() {
		if c.Client != nil {
			c.Client.Close()
		}
		// Close the coordinator first, which cancels the calls that silent services are holding.
		if err := m.Close(); err != nil {
			t.Errorf("assenttest: %v", err)
		}
		for _, s := range c.servers {
			s.Close()
		}
		select {
		case err := <-fatal:
			t.Errorf("assenttest: %v", err)
		default:
		}
	})
	if err := m.Open(t.Context()); err != nil {
		t.Fatalf("assenttest: %v", err)
	}
	if c.Client, err = assent.New(assent.Config{Endpoints: []string{c.URL}}); err != nil {
		t.Fatalf("assenttest: %v", err)
	}
	return c
}

// Register serves your own service's handler and registers it under the given name. registration receives
// the URL of the handler's root and describes the service. A participant.Participant provides both:
//
//	c.Register("ledger", p.Handler(), p.Registration)
//
// Several tests may use the participant's database, unless its dialect is PostgreSQLPrepared or MySQLPrepared.
//
// A nil registration means /prepare, /commit, /rollback and /status, with no capabilities.
func (c *Coordinator) Register(service string, handler http.Handler, registration func(baseURL string) participant.Registration) {
	c.t.Helper()
	if registration == nil {
		registration = func(base string) participant.Registration {
			return participant.Registration{HTTP: participant.Endpoints{
				Prepare: base + "/prepare", Commit: base + "/commit", Rollback: base + "/rollback", Status: base + "/status",
			}}
		}
	}
	c.register(service, registration(c.serve(handler)))
}

// serve serves a handler until the test ends, and returns its URL.
func (c *Coordinator) serve(handler http.Handler) string {
	server := httptest.NewServer(handler)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.servers = append(c.servers, server)
	return server.URL
}

func (c *Coordinator) register(service string, r participant.Registration) {
	c.t.Helper()
	if err := participant.Register(c.t.Context(), nil, c.URL, service, r); err != nil {
		c.t.Fatalf("assenttest: %v", err)
	}
}
