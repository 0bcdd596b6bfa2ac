//go:build integration

package e2e

// The two proxies around an agent of the shop:
//
//	coordinator --> balancer --> agent --> wire --> server

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/proxytest"
)

// trap stops the first request that matches, or the response to it, until the test releases it.
type trap struct {
	match   func(request []byte) bool
	after   bool          // stop the response
	sprung  chan struct{} // closed when the data has been stopped
	release chan bool     // true forwards the data; false loses it and closes the connection
}

func (t *trap) spring(ctx context.Context) (forward bool) {
	close(t.sprung)
	select {
	case forward = <-t.release:
	case <-ctx.Done():
	}
	return forward
}

// wire is a TCP proxy between agents and their server.
type wire struct {
	address string
	armed   atomic.Pointer[trap]
}

func newWire(t *testing.T, server string) *wire {
	t.Helper()
	w := &wire{}
	w.address = proxytest.Intercept(t, server, func(conn context.Context, _ io.Writer) proxytest.Filter {
		var awaiting atomic.Pointer[trap] // the response to a request on this connection
		context.AfterFunc(conn, func() {
			if unsprung := awaiting.Load(); unsprung != nil {
				w.armed.Store(unsprung) // no response came: wait for another request
			}
		})
		return func(toServer bool, chunk []byte) proxytest.Verdict {
			var caught *trap
			if !toServer {
				caught = awaiting.Swap(nil)
			} else if caught = w.take(chunk); caught != nil && caught.after {
				awaiting.Store(caught)
				return proxytest.Forward
			}
			if caught == nil || caught.spring(t.Context()) {
				return proxytest.Forward
			}
			return proxytest.Cut
		}
	}).Address
	return w
}

func (w *wire) arm(after bool, match func([]byte) bool) *trap {
	t := &trap{match: match, after: after, sprung: make(chan struct{}), release: make(chan bool, 1)}
	w.armed.Store(t)
	return t
}

// take disarms and returns the trap if it matches the request.
func (w *wire) take(request []byte) *trap {
	if t := w.armed.Load(); t != nil && t.match(request) && w.armed.CompareAndSwap(t, nil) {
		return t
	}
	return nil
}

// agentCall is one of the coordinator's calls to an agent.
type agentCall struct {
	transaction, phase string // from the Idempotency-Key
	request            *http.Request
	body               []byte
}

// agentReply is an agent's response.
type agentReply struct {
	status int
	header http.Header
	body   []byte
}

// balancer is a load balancer between the coordinator and a service's agents.
type balancer struct {
	url       string
	published atomic.Int64 // successful calls of an action

	transport http.Transport
	mu        sync.Mutex
	agents    []string // addresses; the first gets the calls
	inFlight  map[*agentCall]context.CancelFunc
	filter    func(*agentCall) bool
}

func newBalancer(t *testing.T) *balancer {
	b := &balancer{inFlight: map[*agentCall]context.CancelFunc{}}
	b.transport.MaxIdleConnsPerHost = 16
	server := httptest.NewServer(b)
	t.Cleanup(b.transport.CloseIdleConnections)
	t.Cleanup(server.Close)
	b.url = server.URL
	return b
}

func (b *balancer) add(agent string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.agents = append(b.agents, agent)
}

// setFilter makes the balancer lose the calls for which filter returns false. nil loses none.
func (b *balancer) setFilter(filter func(*agentCall) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.filter = filter
}

// switchAgent sends further calls to the next agent. With abandon, the calls in flight fail.
func (b *balancer) switchAgent(abandon bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.agents = append(b.agents[1:len(b.agents):len(b.agents)], b.agents[0])
	for _, cancel := range b.inFlight {
		if abandon {
			cancel()
		}
	}
}

// during returns a match for the requests that name a transaction with a call in flight in the given phase.
func (b *balancer) during(phase string) func([]byte) bool {
	return func(request []byte) bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		for c := range b.inFlight {
			if c.phase == phase && bytes.Contains(request, []byte(c.transaction)) {
				return true
			}
		}
		return false
	}
}

// send passes a call to an agent, counting from the one that gets the calls. It returns nil if there is no response.
func (b *balancer) send(ctx context.Context, c *agentCall, agent int) *agentReply {
	b.mu.Lock()
	agents := b.agents
	b.mu.Unlock()
	if agent >= len(agents) {
		return nil
	}
	r := c.request.Clone(ctx)
	r.RequestURI, r.URL.Scheme, r.URL.Host, r.Body = "", "http", agents[agent], http.NoBody
	if len(c.body) > 0 {
		r.Body = io.NopCloser(bytes.NewReader(c.body))
	}
	response, err := b.transport.RoundTrip(r)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil
	}
	return &agentReply{response.StatusCode, response.Header, body}
}

func (b *balancer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	body, err := io.ReadAll(r.Body)
	c := &agentCall{request: r.Clone(ctx), body: body}
	if key := strings.Split(r.Header.Get("Idempotency-Key"), "/"); len(key) == 3 {
		c.transaction, c.phase = key[0], key[2]
	}
	b.mu.Lock()
	b.inFlight[c] = cancel
	filter := b.filter
	b.mu.Unlock()
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.inFlight, c)
	}()
	if err != nil || filter != nil && !filter(c) {
		panic(http.ErrAbortHandler) // closes the connection
	}
	response := b.send(ctx, c, 0)
	if response == nil {
		panic(http.ErrAbortHandler)
	}
	if c.phase == "do" && response.status < 300 {
		b.published.Add(1)
	}
	maps.Copy(w.Header(), response.header)
	w.WriteHeader(response.status)
	_, _ = w.Write(response.body)
}
