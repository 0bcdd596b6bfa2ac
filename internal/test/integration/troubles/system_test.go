//go:build integration && linux

package troubles

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/rm/local"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/nodetest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestMain(m *testing.M) {
	// After failed attempts to connect, the Redis client probes once a second, and notices only then that it is closed.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial"))
}

const (
	patience = 3 * time.Minute        // for any wait; a passing test never reaches it
	pace     = 500 * time.Millisecond // between attempts, and so between the transactions of a service
)

var poller = testkit.Poller{Timeout: patience, Interval: pace}

// system is a coordinator with the service "cards", whose action is the other half of each transaction.
type system struct {
	*node.Node
	keys atomic.Int64
}

func startSystem(t *testing.T) *system {
	t.Helper()
	s := &system{Node: nodetest.Start(t, node.Config{Node: driver.Config{LowSpace: func() bool { return false }}})}
	s.registerCards(t, "cards", func(*http.Request) {})
	return s
}

// registerCards registers a service whose action "charge" succeeds once serve has returned.
func (s *system) registerCards(t *testing.T, name string, serve func(*http.Request)) {
	t.Helper()
	server := porttest.NewServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { serve(r) }))
	t.Cleanup(server.Close)
	poller.Eventually(t, func() error {
		_, err := s.PutService(t.Context(), wire.ServiceSpec{Name: name, Actions: []wire.Action{{Name: "charge", DoURL: server.URL, UndoURL: server.URL}}})
		return err
	})
}

// startAgent runs an agent until the test ends. The node calls it directly if inNode is true, and otherwise over HTTP.
func (s *system) startAgent(t *testing.T, service string, settings agent.Opener, inNode bool) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	a, err := agent.Start(ctx, &agent.Settings{Service: service, Listen: "127.0.0.1:0", Coordinator: s.URL(), Database: settings}, &agent.Process{
		Registry: prometheus.NewRegistry(), Logger: log, Guard: func(h http.Handler, _ string) http.Handler { return h },
	})
	testkit.NoError(t, err)
	if inNode {
		s.Agents.Serve(a.Host, local.New(service, a.Resource(), log))
	}
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	t.Cleanup(func() {
		s.Agents.Serve(a.Host, nil)
		testkit.NoError(t, <-ended)
	})
	poller.Eventually(t, func() error {
		_, err := s.Service(t.Context(), service)
		return err
	})
}

// order submits an operation together with a charge at cards, and returns the transaction's id.
func (s *system) order(t *testing.T, op wire.Operation, cards string, timeout time.Duration) (id string, err error) {
	if op.Action == "" {
		op.Locks = []wire.DeclaredLock{{Key: fmt.Sprint("order/", s.keys.Add(1))}}
		op.Payload = []byte(strings.ReplaceAll(string(op.Payload), "KEY", op.Locks[0].Key))
	}
	tx, err := s.Submit(t.Context(), wire.Submission{Wait: wire.WaitNone, Timeout: timeout, Operations: []wire.Operation{
		op, {Service: cards, Action: "charge", Payload: []byte("30")},
	}})
	return tx.ID, err
}

// findings returns the findings about a service, as assent status gets them.
func (s *system) findings(t *testing.T, service string) (about []rest.Finding) {
	t.Helper()
	var list rest.FindingList
	testkit.NoError(t, json.Unmarshal([]byte(testkit.Get(t, s.URL()+"/v1/findings")), &list))
	for _, f := range list.Findings {
		if f.Subject == service {
			about = append(about, f)
		}
	}
	return about
}
