// Package assenttest is for tests of code that runs transactions. A test gets a coordinator
// of its own, in its own process, and services that vote and act as they are told:
//
//	func TestSoldOut(t *testing.T) {
//		c := assenttest.Start(t)
//		bank, stock := c.Service("bank"), c.Service("stock")
//		stock.Answer(assenttest.No("sold out"))
//
//		err := order(t.Context(), c.Client, "book") // the code under test
//		// it was told why, and the money is back: bank.RolledBack(1)
//	}
//
// It is the real coordinator: locks, timeouts and retries are what they are in production.
// Services of yours take part with Register. To test a participant by itself, use rm/rmtest.
package assenttest

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/member"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/replog"
	"github.com/assent-tx/assent/participant"
)

// Coordinator runs in the test's process until the test ends.
type Coordinator struct {
	// URL of the REST API: for assent.Config.Endpoints, for services that register
	// themselves, and for code that reads ASSENT_URL (t.Setenv).
	URL    string
	Client *assent.Client

	t       testing.TB
	mu      sync.Mutex
	servers []*httptest.Server // of services
}

// Start returns a coordinator that is ready. It listens on loopback, forgets everything when
// the test ends, and logs to the test. Tests that run in parallel have one each.
func Start(t testing.TB) *Coordinator {
	t.Helper()
	fatal := make(chan error, 1)
	m, err := member.New(t.Context(), member.Config{
		Data: t.TempDir(), Name: "test", HTTP: "127.0.0.1:0",
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		Node:   node.Config{LowSpace: func() bool { return false }},
		Log:    replog.Config{OnFatal: func(err error) { fatal <- err }},
	})
	if err != nil {
		t.Fatalf("assenttest: %v", err)
	}
	c := &Coordinator{URL: m.URL(), t: t}
	t.Cleanup(func() {
		if c.Client != nil {
			c.Client.Close()
		}
		// Before the services: it ends the calls that they are silent about.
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

// Register serves a service of yours, and registers it by its name. What it offers is told
// by registration, which gets the URL that leads to the handler's root. For a service that
// is made with the SDK both are there:
//
//	c.Register("ledger", p.Handler(), p.Registration)
//
// A nil registration stands for one with /prepare, /commit, /rollback and /status, and no
// capabilities.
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

// serve returns the URL at which a handler is served until the test ends.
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
