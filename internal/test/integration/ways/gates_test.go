//go:build integration

package ways

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// gate stops its callers until the scenario opens it.
type gate struct {
	name    string
	waiting atomic.Int32
	opened  chan struct{}
	open    func()
}

func (c *cell) newGate(name string) *gate {
	g := &gate{name: name, opened: make(chan struct{})}
	g.open = sync.OnceFunc(func() { close(g.opened) })
	c.Cleanup(g.open)
	return g
}

func (g *gate) pass(ctx context.Context) error {
	g.waiting.Add(1)
	defer g.waiting.Add(-1)
	select {
	case <-g.opened:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (g *gate) reached() bool { return g.waiting.Load() > 0 }

// gates holds back the coordinator's calls to one service, or their responses.
type gates struct{ byName sync.Map }

// holdCall keeps calls from reaching the service. call is a phase, such as "prepare". To hold only the calls of one
// transaction, append a space and its id.
func (c *cell) holdCall(at *gates, call string) *gate { return c.hold(at, "the call "+call) }

// holdResponse lets the service execute calls, but keeps the coordinator from learning that.
func (c *cell) holdResponse(at *gates, call string) *gate { return c.hold(at, "the response to "+call) }

func (c *cell) hold(at *gates, name string) *gate {
	g := c.newGate(name)
	at.byName.Store(name, g)
	return g
}

func transactionOf(r *http.Request) string {
	id, _, _ := strings.Cut(r.Header.Get("Idempotency-Key"), "/")
	return id
}

func (gs *gates) around(service http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		call := path.Base(r.URL.Path)
		if strings.Contains(r.URL.Path, localcommit.PostgreSQLCheck) {
			call = "check"
		}
		pass := func(prefix string) {
			for _, name := range []string{prefix + call, prefix + call + " " + transactionOf(r)} {
				if g, found := gs.byName.Load(name); found && g.(*gate).pass(r.Context()) != nil {
					panic(http.ErrAbortHandler)
				}
			}
		}
		// The server notices that a caller has died only once the body is read.
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		pass("the call ")
		recorded := httptest.NewRecorder()
		service.ServeHTTP(recorded, r)
		pass("the response to ")
		maps.Copy(w.Header(), recorded.Header())
		w.WriteHeader(recorded.Code)
		_, _ = recorded.Body.WriteTo(w) // the coordinator retries
	})
}

// stops returns gates at the hard moments of a transaction: a vote is missing, the application is about to commit, and
// one side has committed while the other has not. Their order depends on the way.
func (c *cell) stops(w *work) []*gate {
	if c.way.onePhase {
		return []*gate{c.holdCall(&c.agent, "prepare"), c.holdResponse(&c.agent, "prepare")}
	}
	stops := []*gate{c.holdResponse(&c.partner.gates, "prepare"), c.holdCall(&c.partner.gates, "commit")}
	if c.way.local {
		stops = append(stops, c.holdResponse(&c.agent, "check"))
	}
	if c.way.clientCommits() {
		g := c.newGate("the application's commit")
		w.beforeCommit = g.pass
		stops = append(stops, g)
	}
	return stops
}

// atEach calls f while the transaction waits at each of the gates.
func (c *cell) atEach(a *attempt, stops []*gate, f func()) {
	c.Helper()
	for len(stops) > 0 {
		i := -1
		a.await("the next gate", func() bool {
			i = slices.IndexFunc(stops, (*gate).reached)
			return i >= 0
		})
		c.Log("at", stops[i].name)
		f()
		stops[i].open()
		stops = slices.Delete(stops, i, i+1)
	}
}
