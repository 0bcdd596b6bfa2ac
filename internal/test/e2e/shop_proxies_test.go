package e2e

// The two proxies around an agent of the shop:
//
//	coordinator --> balancer --> agent --> wire --> server

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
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
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &wire{address: listener.Addr().String()}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { w.relay(ctx, client, server) })
		}
	})
	t.Cleanup(func() {
		cancel()
		_ = listener.Close()
		running.Wait()
	})
	return w
}

func (w *wire) arm(after bool, match func([]byte) bool) *trap {
	t := &trap{match: match, after: after, sprung: make(chan struct{}), release: make(chan bool, 1)}
	w.armed.Store(t)
	return t
}

func (w *wire) relay(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	cut := func() { _, _ = client.Close(), server.Close() }
	defer context.AfterFunc(ctx, cut)()
	pump := func(to, from net.Conn, pass func([]byte) bool) {
		buffer := make([]byte, 32<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil || !pass(buffer[:n]) {
				cut()
				return
			}
			_, _ = to.Write(buffer[:n]) // the other direction notices a closed connection
		}
	}
	var awaiting atomic.Pointer[trap] // the response to a request on this connection
	var responses sync.WaitGroup
	responses.Go(func() {
		pump(client, server, func([]byte) bool {
			t := awaiting.Swap(nil)
			return t == nil || t.spring(ctx)
		})
	})
	pump(server, client, func(request []byte) bool {
		t := w.armed.Load()
		if t == nil || !t.match(request) || !w.armed.CompareAndSwap(t, nil) {
			return true
		}
		if t.after {
			awaiting.Store(t)
			return true
		}
		return t.spring(ctx)
	})
	responses.Wait()
	if t := awaiting.Load(); t != nil {
		w.armed.Store(t) // no response came: wait for another request
	}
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
