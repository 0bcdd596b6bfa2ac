package server

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// stuck requests a page and never reads the response.
func stuck(t *testing.T, url string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.(*net.TCPConn).SetReadBuffer(4096)
	if _, err := io.WriteString(c, "GET /v1/transactions HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	return c
}

func get(t *testing.T, url string, header ...string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	a, err := newClient(t).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = a.Body.Close() }()
	body, err := io.ReadAll(a.Body)
	if err != nil {
		t.Fatal(err)
	}
	return a.StatusCode, string(body)
}

const mib = 1 << 20

// Slow readers of large responses hold no more memory than the limit. Further large requests
// wait or are rejected, and small ones are unaffected.
func TestSlowReadersHoldBoundedMemory(t *testing.T) {
	var pages atomic.Int64
	f := &talkative{fake: &fake{ready: true}, list: func(wire.ListQuery) wire.TransactionPage {
		pages.Add(1)
		return wire.TransactionPage{Transactions: []wire.Transaction{returned(someID, 9*mib)}}
	}}
	s := newServer(t, f, Limits{MaxResponseBytesInFlight: 20 * mib, WriteTimeout: time.Hour})
	url, address := serve(t, s)
	slow := []net.Conn{stuck(t, url), stuck(t, url)}
	testkit.Await(t, "two responses are in flight", func() bool { return s.responses.readBytes.Load() > 18*mib })

	code, body := get(t, url+"/v1/transactions", rest.TimeoutHeader, "16s")
	if code != http.StatusTooManyRequests || !strings.Contains(body, "OVERLOADED") || !strings.Contains(body, "page_size") {
		t.Errorf("a third reader: %d %.300s", code, body)
	}
	if code, _ := get(t, url+"/v1/transactions/"+someID); code != http.StatusOK {
		t.Errorf("small response: status %d, want 200", code)
	}
	if held := s.responses.readBytes.Load(); held > 20*mib {
		t.Errorf("%d bytes are held", held)
	}

	before := pages.Load()
	third := make(chan string, 1)
	go func() {
		code, body := get(t, url+"/v1/transactions")
		third <- fmt.Sprint(code, len(body) > 9*mib)
	}()
	testkit.Await(t, "a page is fetched", func() bool { return pages.Load() > before })
	_ = slow[0].Close()
	if got := <-third; got != "200 true" {
		t.Errorf("the waiting request got %s, want 200 true", got)
	}
	_ = slow[1].Close()
	testkit.Await(t, "all reserved bytes are released", func() bool { return s.responses.readBytes.Load() == 0 })

	// The same holds for gRPC, which sends responses after the handler has returned.
	f.list = func(wire.ListQuery) wire.TransactionPage {
		return wire.TransactionPage{Transactions: []wire.Transaction{returned(someID, 3*mib)}}
	}
	gate := make(chan struct{})
	read := sync.OnceFunc(func() { close(gate) })
	defer read()
	conn := dialSlowly(t, address, gate)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	list := func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := assentv1.NewTransactionServiceClient(conn).ListTransactions(ctx, &assentv1.ListTransactionsRequest{})
		return err
	}
	const calls = 10 // socket buffers may absorb some responses
	ended := make(chan error, calls)
	for range calls {
		go func() { ended <- list(ctx, conn) }()
	}
	testkit.Await(t, "there is no room for another response", func() bool { return s.responses.readBytes.Load() > 18*mib })
	soon, stop := context.WithTimeout(ctx, 4*time.Second)
	defer stop()
	open := make(chan struct{})
	close(open)
	if err := list(soon, dialSlowly(t, address, open)); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("one more reader: %v", err)
	}
	read()
	for range calls {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	testkit.Await(t, "all reserved bytes are released", func() bool { return s.responses.readBytes.Load() == 0 })
}

// dialSlowly connects a client that reads only once the gate is open.
func dialSlowly(t *testing.T, address string, gate <-chan struct{}) *grpc.ClientConn {
	t.Helper()
	c, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithInitialWindowSize(8*mib), grpc.WithInitialConnWindowSize(64*mib),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			c, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
			return &gated{Conn: c, gate: gate}, err
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// gated reads enough bytes to set up the connection, and the rest only after its gate opens.
type gated struct {
	net.Conn
	gate <-chan struct{}
	read int
}

func (g *gated) Read(b []byte) (int, error) {
	if g.read > 1<<10 {
		<-g.gate
	}
	n, err := g.Conn.Read(b)
	g.read += n
	return n, err
}

// On both protocols, a client that stops reading is disconnected and its reservation is
// released.
func TestStuckReadersAreCutOff(t *testing.T) {
	f := &talkative{fake: &fake{ready: true}, list: func(wire.ListQuery) wire.TransactionPage {
		return wire.TransactionPage{Transactions: []wire.Transaction{returned(someID, 3*mib), returned(otherID, 9*mib)}}
	}}
	s := newServer(t, f, Limits{WriteTimeout: 20 * time.Millisecond})
	url, address := serve(t, s)
	stuck(t, url)
	gate := make(chan struct{})
	defer close(gate)
	conn := dialSlowly(t, address, gate)
	for range 4 { // more than the system's buffers hold
		go func() {
			_, _ = assentv1.NewTransactionServiceClient(conn).ListTransactions(t.Context(), &assentv1.ListTransactionsRequest{})
		}()
	}
	testkit.Await(t, "responses are in flight", func() bool { return s.responses.readBytes.Load() > 0 })
	testkit.Await(t, "all are cut off", func() bool { return s.responses.readBytes.Load() == 0 })
}

// A request that took effect must not be reported as rejected. Its response omits the results
// or reports an unknown outcome.
func TestAppliedWritesAreNotRejectedForResponseSize(t *testing.T) {
	f := &talkative{fake: &fake{ready: true}, step: returned(someID, mib)}
	f.step.StepResults = [][]byte{[]byte("1")}
	f.submit = func(context.Context, wire.Submission) (wire.Transaction, error) { return returned(someID, 2*mib), nil }
	s := newServer(t, f, Limits{MaxResponseBytesInFlight: mib})
	if w := send(t, s, "POST", "/v1/transactions", someBody); w.Code != http.StatusOK || w.Body.Len() < 2*mib {
		t.Errorf("alone: %d, %d bytes", w.Code, w.Body.Len())
	}
	s.responses.writeBytes.Add(mib) // held by other responses
	if w := send(t, s, "POST", "/v1/transactions", someBody); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), `"results_omitted":true`) || w.Body.Len() > 1000 {
		t.Errorf("REST: %d, %d bytes, %.300s", w.Code, w.Body.Len(), w.Body)
	}
	w := send(t, s, "POST", "/v1/transactions/"+someID+"/operations", `{"step":1,"operations":[{"service":"a","payload":1,"when":"now"}]}`)
	if w.Code != http.StatusGatewayTimeout || !strings.Contains(w.Body.String(), "retry the same step") {
		t.Errorf("a step: %d %.300s", w.Code, w.Body)
	}
	tx, err := assentv1.NewTransactionServiceClient(dial(t, s)).SubmitTransaction(testContext(t), &assentv1.SubmitTransactionRequest{Operations: []*assentv1.Operation{{Service: "a", Payload: []byte("1")}}})
	if err != nil || !tx.GetBranches()[0].GetResultsOmitted() {
		t.Errorf("gRPC: %v", err)
	}
}

// Idle connections of either protocol do not keep other clients from being served.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	s := newServer(t, &fake{ready: true}, Limits{MaxConnections: 8})
	url, address := serve(t, s)
	c := newClient(t)
	served := func() {
		t.Helper()
		r, err := c.Get(url + "/readyz")
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, r.Body)
		_ = r.Body.Close()
	}
	served()
	for i := range 30 {
		to := strings.TrimPrefix(url, "http://")
		if i%2 == 0 {
			to = address
		}
		idle, err := net.Dial("tcp", to)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = idle.Close() }()
	}
	served()
	c.CloseIdleConnections()
	served() // on a new connection
	if open := s.connections.Open(); open > 8 {
		t.Errorf("%d connections are open", open)
	}
}

// Pooled keep-alive connections are evicted too, so a new client such as a health check is
// served before it times out.
func TestKeepAliveConnectionsAreEvicted(t *testing.T) {
	s := newServer(t, &fake{ready: true}, Limits{MaxConnections: 4})
	url, _ := serve(t, s)
	const patience = 5 * time.Second
	for range 5 {
		c := newClient(t)
		c.Timeout = patience
		r, err := c.Get(url + "/readyz")
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, r.Body) // and the connection is kept
		_ = r.Body.Close()
	}
}

// Waiting submissions cannot use all connections, and the rejection of a further one explains
// why.
func TestWaitingSubmissionsCannotUseAllConnections(t *testing.T) {
	entered := make(chan struct{}, 16)
	s := newServer(t, &fake{ready: true, submit: waiting(entered)}, Limits{MaxConnections: 16})
	url, _ := serve(t, s)
	ctx, cancel := context.WithCancel(t.Context())
	submit := func() (int, string) {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/v1/transactions", strings.NewReader(someBody))
		if err != nil {
			return 0, err.Error()
		}
		r.Header.Set("Content-Type", "application/json")
		a, err := newClient(t).Do(r)
		if err != nil {
			return 0, err.Error()
		}
		defer func() { _ = a.Body.Close() }()
		body, _ := io.ReadAll(a.Body)
		return a.StatusCode, string(body)
	}
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	for range 14 {
		wait.Go(func() { _, _ = submit() })
		<-entered
	}
	if code, body := submit(); code != http.StatusTooManyRequests || !strings.Contains(body, "14 of 16 connections") {
		t.Errorf("one more: %d %s", code, body)
	}
	if code, _ := get(t, url+"/readyz"); code != http.StatusOK {
		t.Errorf("a health check: %d", code)
	}
}
