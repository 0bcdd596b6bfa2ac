package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/server"
	"github.com/assent-tx/assent/internal/test/support/nodetest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
)

//tiers:slowrace
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// coordinator starts a real coordinator with two ledgers and returns its URL.
func coordinator(t *testing.T) string {
	t.Helper()
	return coordinatorWith(t, server.Limits{})[0]
}

// coordinatorWith is like coordinator, but serves one API endpoint for each set of limits.
func coordinatorWith(t *testing.T, limits ...server.Limits) (urls []string) {
	t.Helper()
	m := nodetest.Start(t, node.Config{API: server.Config{Limits: limits[0]}})
	urls = append(urls, m.URL())
	for _, l := range limits[1:] {
		reg := prometheus.NewRegistry()
		api, err := server.New(server.Config{Coordinator: m, ClusterID: m.ClusterID, Registerer: reg, Gatherer: reg, Limits: l})
		if err != nil {
			t.Fatal(err)
		}
		web := httptest.NewServer(api.Handler())
		urls = append(urls, web.URL)
		t.Cleanup(func() {
			web.Close()
			api.Close()
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for _, name := range []string{"bank-a", "bank-b"} {
		l, err := ledger.Open(t.TempDir(), name, 7, 100, nil)
		if err == nil {
			err = l.Serve(porttest.Address(t))
		}
		if err == nil {
			err = l.Register(ctx, urls[0])
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
	}
	return urls
}

// rough is a transport that randomly fails requests, before or after they take effect.
type rough struct {
	next     http.RoundTripper
	percent  int
	requests atomic.Int64
	broken   atomic.Int64
}

var errBroken = errors.New("the network broke")

func (r *rough) RoundTrip(req *http.Request) (*http.Response, error) {
	r.requests.Add(1)
	switch roll := rand.IntN(100); {
	case roll < r.percent/2:
		r.broken.Add(1)
		return nil, errBroken
	case roll < r.percent:
		r.broken.Add(1)
		resp, err := r.next.RoundTrip(req)
		if err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
		return nil, errBroken
	}
	return r.next.RoundTrip(req)
}

func client(t *testing.T, url string, network http.RoundTripper) *assent.Client {
	t.Helper()
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	if network == nil {
		network = transport
	} else if r, ok := network.(*rough); ok {
		r.next = transport
	}
	c, err := assent.New(assent.Config{Endpoints: []string{url}, HTTPClient: &http.Client{Transport: network}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func posting(id string, account, amount int) map[string]any {
	return map[string]any{"transfer": id, "account": account, "amount": amount}
}

func balance(t *testing.T, c *assent.Client, service string, account int) (n int) {
	t.Helper()
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		result, err := tx.Now(ctx, service, map[string]any{"op": "read", "account": account}, assent.Shared(fmt.Sprintf("accounts/%d", account)))
		if err != nil {
			return err
		}
		var b ledger.Balance
		err = json.Unmarshal(result, &b)
		n = int(b.Balance)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// transfer reads the balance, and moves the amount if it is covered.
func transfer(ctx context.Context, tx *assent.Tx, id string, from, to, amount int) error {
	result, err := tx.Now(ctx, "bank-a", map[string]any{"op": "read", "account": from}, assent.Update(fmt.Sprintf("accounts/%d", from)))
	if err != nil {
		return err
	}
	var b ledger.Balance
	if err := json.Unmarshal(result, &b); err != nil {
		return err
	}
	if int(b.Balance) < amount {
		return errTooLittle
	}
	_, err = tx.Do(ctx,
		assent.StepOperation{Operation: assent.Operation{Service: "bank-a", Payload: posting(id, from, -amount), Locks: []assent.Lock{assent.Exclusive(fmt.Sprintf("accounts/%d", from))}}},
		assent.StepOperation{Operation: assent.Operation{Service: "bank-b", Payload: posting(id, to, amount), Locks: []assent.Lock{assent.Exclusive(fmt.Sprintf("accounts/%d", to))}}})
	return err
}

var errTooLittle = errors.New("too little")

func TestRunCommitsOnSuccessAndRollsBackOnError(t *testing.T) {
	c := client(t, coordinator(t), nil)
	if err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error { return transfer(ctx, tx, "t1", 1, 2, 30) }); err != nil {
		t.Fatal(err)
	}
	if a, b := balance(t, c, "bank-a", 1), balance(t, c, "bank-b", 2); a != 70 || b != 130 {
		t.Errorf("balances %d and %d", a, b)
	}
	// The function's own error is returned unchanged, and the transaction has no effect.
	var id string
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		return transfer(ctx, tx, "t2", 1, 2, 500)
	})
	if !errors.Is(err, errTooLittle) {
		t.Errorf("error = %v, want the function's error", err)
	}
	if state, err := c.Get(t.Context(), id); err != nil || !state.Aborted() || state.Abort.Reason != assent.ReasonClientRollback {
		t.Errorf("transaction = %+v, %v; want it rolled back", state, err)
	}
	// A panic causes a rollback and then propagates.
	func() {
		defer func() {
			if recover() != "at the disco" {
				t.Error("no panic")
			}
		}()
		_ = c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			id = tx.ID()
			if err := transfer(ctx, tx, "t3", 1, 2, 1); err != nil {
				t.Error(err)
			}
			panic("at the disco")
		})
	}()
	if state, err := c.Get(t.Context(), id); err != nil || !state.Aborted() {
		t.Errorf("transaction = %+v, %v; want it rolled back", state, err)
	}
	// A participant's refusal is not retried.
	attempts := 0
	err = c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		attempts++
		return tx.Defer(ctx, "bank-a", posting("t4", 1, -500), assent.Exclusive("accounts/1"))
	})
	var a *assent.AbortedError
	if !errors.As(err, &a) || a.Reason != assent.ReasonVotedNo || a.Service != "bank-a" || a.Retryable() || attempts != 1 {
		t.Errorf("%v after %d attempts", err, attempts)
	}
	// An invalid request.
	err = c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		return tx.Defer(ctx, "nobody", 1, assent.Exclusive("k"))
	})
	var e *assent.Error
	if !errors.As(err, &e) || e.Reason != assent.ReasonUnknownService || e.Hint == "" || e.Status != 400 {
		t.Errorf("an unknown service: %v", err)
	}
	if a := balance(t, c, "bank-a", 1); a != 70 {
		t.Errorf("balance %d", a)
	}
}

func TestSubmitReportsOutcomesAndIsIdempotent(t *testing.T) {
	c := client(t, coordinator(t), nil)
	s := assent.Submission{ID: assent.NewID(), Completed: true, Timeout: 5 * time.Second, Operations: []assent.Operation{
		{Service: "bank-a", Payload: posting("s1", 1, -30), Locks: []assent.Lock{assent.Exclusive("accounts/1")}},
		{Service: "bank-b", Payload: posting("s1", 2, 30), Locks: []assent.Lock{assent.Exclusive("accounts/2")}},
	}}
	r, err := c.Submit(t.Context(), s)
	if err != nil || r.State != "committed" || r.ID != s.ID || len(r.Branches) != 2 || len(r.Branches[0].RawResults) != 1 {
		t.Fatalf("transaction = %+v, %v; want it committed with two branches and their results", r, err)
	}
	if again, err := c.Submit(t.Context(), s); err != nil || !again.Replayed {
		t.Errorf("again: %+v, %v", again, err)
	}
	s.Operations[0].Payload = posting("s2", 1, -500)
	var e *assent.Error
	if _, err := c.Submit(t.Context(), s); !errors.As(err, &e) || e.Reason != assent.ReasonIDConflict {
		t.Errorf("another body: %v", err)
	}
	s.ID = ""
	var a *assent.AbortedError
	if r, err := c.Submit(t.Context(), s); !errors.As(err, &a) || a.Reason != assent.ReasonVotedNo || !r.Aborted() {
		t.Errorf("refused: %+v, %v", r, err)
	}
	if _, err := c.Rollback(t.Context(), r.ID); !errors.As(err, &e) || e.Reason != "ALREADY_COMMITTED" {
		t.Errorf("rollback of a committed one: %v", err)
	}
	never := assent.NewID()
	if r, err := c.Rollback(t.Context(), never); err != nil || !r.Aborted() {
		t.Errorf("rollback of an unknown transaction: %+v, %v", r, err)
	}
	s.ID = never
	if _, err := c.Submit(t.Context(), s); !errors.As(err, &a) {
		t.Errorf("late: %v", err)
	}
}

// Transactions that deadlock with each other all commit eventually.
func TestRunRetriesDeadlockVictims(t *testing.T) {
	c := client(t, coordinator(t), nil)
	var attempts atomic.Int64
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			from, to := 1+i%2, 2-i%2
			err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
				attempts.Add(1)
				for step, account := range []int{from, to} {
					if err := tx.Lock(ctx, assent.Exclusive(fmt.Sprintf("accounts/%d", account)).Of("bank-a")); err != nil {
						return err
					}
					if err := tx.Defer(ctx, "bank-a", posting(fmt.Sprintf("v%d/%d", i, step), account, 1-2*step), assent.Exclusive(fmt.Sprintf("accounts/%d", account))); err != nil {
						return fmt.Errorf("wrapped: %w", err)
					}
				}
				return nil
			}, assent.WithTries(200))
			if err != nil {
				t.Errorf("transaction %d: %v", i, err)
			}
		})
	}
	all.Wait()
	if a, b := balance(t, c, "bank-a", 1), balance(t, c, "bank-a", 2); a != 100 || b != 100 {
		t.Errorf("balances %d and %d", a, b)
	}
	t.Logf("12 transactions in %d attempts", attempts.Load())
}

// Despite network failures, each transfer is applied at most once, and the client learns
// whether it was.
func TestTransfersOverUnreliableNetworkApplyAtMostOnce(t *testing.T) {
	url := coordinator(t)
	network := &rough{percent: 30}
	c := client(t, url, network)
	want := 100
	for i := range 30 {
		err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error { return transfer(ctx, tx, fmt.Sprint("r", i), 1, 1, 1) })
		if err != nil {
			t.Fatal(err)
		}
		want--
		s := assent.Submission{Operations: []assent.Operation{{Service: "bank-a", Payload: posting(fmt.Sprint("q", i), 1, -1), Locks: []assent.Lock{assent.Exclusive("accounts/1")}}}}
		if _, err := c.Submit(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		want--
	}
	calm := client(t, url, nil)
	if a := balance(t, calm, "bank-a", 1); a != want {
		t.Errorf("balance %d, want %d", a, want)
	}
	if network.broken.Load() < 20 {
		t.Errorf("only %d of %d requests broke", network.broken.Load(), network.requests.Load())
	}
}

// The outcome is unknown if the context ends before the commit gets a response.
func TestCommitWithoutResponseHasUnknownOutcome(t *testing.T) {
	url := coordinator(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
		if strings.HasSuffix(req.URL.Path, "/commit") {
			cancel() // any earlier, and the outcome would be known
			return nil, errBroken
		}
		return http.DefaultTransport.RoundTrip(req)
	}))
	defer http.DefaultTransport.(*http.Transport).CloseIdleConnections()
	var id string
	err := c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		return transfer(ctx, tx, "u1", 1, 1, 1)
	})
	var u *assent.UnknownOutcomeError
	if !errors.As(err, &u) || u.ID != id || !errors.Is(err, context.Canceled) {
		t.Fatalf("error = %v, want an unknown outcome caused by the cancellation", err)
	}
	if state, err := c.Get(t.Context(), id); err != nil || state.State != "active" { // the client must not roll back, since it might have committed
		t.Errorf("transaction = %+v, %v; want it active", state, err)
	}
	// The same holds if the coordinator is unreachable.
	dead, err := assent.New(assent.Config{Endpoints: []string{"http://127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer dead.Close()
	ctx, end := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer end()
	if _, err := dead.Submit(ctx, assent.Submission{Operations: []assent.Operation{{Service: "a", Payload: 1}}}); !errors.As(err, &u) {
		t.Errorf("unreachable coordinator: %v", err)
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// The client skips unreachable endpoints and rejects malformed ones.
func TestClientSkipsDeadEndpointsAndRejectsMalformedOnes(t *testing.T) {
	url := coordinator(t)
	c, err := assent.New(assent.Config{Endpoints: []string{"http://127.0.0.1:1", url + "/"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if a := balance(t, c, "bank-a", 1); a != 100 {
		t.Errorf("balance %d", a)
	}
	t.Setenv("ASSENT_ENDPOINTS", " "+url+" , http://127.0.0.1:1")
	if c, err = assent.New(assent.Config{}); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if a := balance(t, c, "bank-a", 1); a != 100 {
		t.Errorf("balance %d", a)
	}
	for _, bad := range []string{"127.0.0.1:7070", "ftp://h", "http://", ":"} {
		if _, err := assent.New(assent.Config{Endpoints: []string{bad}}); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

// Heartbeats keep a transaction alive while its function runs past the idle timeout.
func TestHeartbeatsPreventIdleTimeout(t *testing.T) {
	url := coordinator(t)
	beats := make(chan struct{}, 100)
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	c := client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
		if strings.HasSuffix(req.URL.Path, "/heartbeat") {
			beats <- struct{}{}
		}
		return transport.RoundTrip(req)
	}))
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		if err := tx.Lock(ctx, assent.Shared("k").Of("bank-a")); err != nil {
			return err
		}
		for range 4 { // three are sent per idle timeout
			<-beats
		}
		return nil
	}, assent.WithIdleTimeout(time.Second), assent.WithTimeout(20*time.Second))
	if err != nil {
		t.Error(err)
	}
}

// A step that was reported as failed must not be committed, even if the function ignores the
// error.
func TestRunDoesNotCommitAfterStepTimeout(t *testing.T) {
	c := client(t, coordinator(t), nil)
	var id string
	runs := 0
	holds, release := make(chan struct{}), make(chan struct{})
	var holder sync.WaitGroup
	holder.Go(func() {
		if err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			if err := tx.Lock(ctx, assent.Exclusive("accounts/1").Of("bank-a")); err != nil {
				return err
			}
			close(holds)
			<-release
			return nil
		}); err != nil {
			t.Error(err)
		}
	})
	<-holds
	time.Sleep(10 * time.Millisecond) // makes the holder older, so that it is not wounded
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		if err := tx.Defer(ctx, "bank-b", posting("s", 2, 5), assent.Exclusive("accounts/2")); err != nil {
			return err
		}
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		err := tx.Defer(short, "bank-a", posting("s", 1, -5), assent.Exclusive("accounts/1"))
		var refused *assent.Error
		if !errors.Is(err, context.DeadlineExceeded) || errors.As(err, &refused) { // a rejection would imply that nothing changed
			t.Errorf("locking a held key: %v", err)
		}
		runs++
		if err := tx.Lock(ctx, assent.Exclusive("accounts/3").Of("bank-b")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a step after that: %v", err)
		}
		return nil // ignore the failed step
	})
	if runs != 1 {
		t.Errorf("the function ran %d times, want 1", runs)
	}
	close(release)
	holder.Wait()
	var unknown *assent.UnknownOutcomeError
	if !errors.Is(err, context.DeadlineExceeded) || errors.As(err, &unknown) || !strings.Contains(err.Error(), id) {
		t.Errorf("error = %v, want a timeout with the id and a known outcome", err)
	}
	if state, err := c.Get(t.Context(), id); err != nil || !state.Aborted() {
		t.Errorf("transaction = %+v, %v; want it rolled back", state, err)
	}
	if a, b := balance(t, c, "bank-a", 1), balance(t, c, "bank-b", 2); a != 100 || b != 100 {
		t.Errorf("balances %d and %d", a, b)
	}
	// A rejected step has no effect, so the transaction can continue.
	if err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		if err := tx.Lock(ctx, assent.Exclusive("k").Of("nobody")); err == nil {
			t.Error("locking a key of an unknown service succeeded")
		}
		return tx.Defer(ctx, "bank-b", posting("s", 2, 5), assent.Exclusive("accounts/2"))
	}); err != nil {
		t.Error(err)
	}
}

// If the context ends before the commit is requested, the outcome is known.
func TestRunCanceledBeforeCommitHasKnownOutcome(t *testing.T) {
	c := client(t, coordinator(t), nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var id string
	err := c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		defer cancel()
		return tx.Defer(ctx, "bank-a", posting("e", 1, -5), assent.Exclusive("accounts/1"))
	})
	var unknown *assent.UnknownOutcomeError
	if !errors.Is(err, context.Canceled) || errors.As(err, &unknown) {
		t.Errorf("error = %v, want a cancellation with a known outcome", err)
	}
	if state, err := c.Get(t.Context(), id); err != nil || !state.Aborted() {
		t.Errorf("transaction = %+v, %v; want it rolled back", state, err)
	}
}

// Run rolls back even if the function's error is the unknown outcome of a different
// transaction.
func TestRunRollsBackOnUnrelatedUnknownOutcome(t *testing.T) {
	c := client(t, coordinator(t), nil)
	var id string
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		if err := tx.Lock(ctx, assent.Exclusive("k").Of("bank-a")); err != nil {
			return err
		}
		return fmt.Errorf("the other one: %w", &assent.UnknownOutcomeError{ID: assent.NewID(), Err: context.DeadlineExceeded})
	})
	var u *assent.UnknownOutcomeError
	if !errors.As(err, &u) || u.ID == id {
		t.Fatalf("error = %v, want the other transaction's unknown outcome", err)
	}
	if state, err := c.Get(t.Context(), id); err != nil || !state.Aborted() {
		t.Errorf("transaction = %+v, %v; want it rolled back", state, err)
	}
}

// If a commit's response is lost and a proxy rejects the retry, the commit must not be
// reported as failed.
func TestCommitRetryRejectedByProxyIsNotAFailedCommit(t *testing.T) {
	c := client(t, coordinator(t), lostThen(t, "/commit", func(w http.ResponseWriter) { http.Error(w, "no such page", http.StatusNotFound) }))
	var id string
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		return transfer(ctx, tx, "p1", 1, 2, 1)
	})
	state, getErr := c.Get(t.Context(), id)
	if getErr != nil || !state.Committed() {
		t.Fatalf("transaction = %+v, %v; want it committed", state, getErr)
	}
	var u *assent.UnknownOutcomeError
	if err != nil && !errors.As(err, &u) {
		t.Errorf("a committed transaction was reported as %T: %v", err, err)
	}
	var proxy *assent.Error
	if errors.As(err, &proxy) && proxy.Permanent() {
		t.Errorf("a proxy's error was treated as permanent: %v", proxy)
	}
}

// Once the context has ended, the rollback gets only one second.
func TestRollbackIsBriefAfterCancellation(t *testing.T) {
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	c := client(t, coordinator(t), roundTripper(func(req *http.Request) (*http.Response, error) {
		if strings.HasSuffix(req.URL.Path, ":begin") || req.URL.Path == "/v1/cluster" {
			return transport.RoundTrip(req)
		}
		<-req.Context().Done() // the coordinator never responds
		return nil, req.Context().Err()
	}))
	for try := 1; ; try++ {
		ctx, cancel := context.WithCancel(t.Context())
		begin := time.Now()
		err := c.Run(ctx, func(context.Context, *assent.Tx) error { cancel(); return nil })
		took := time.Since(begin)
		if !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if took < 4*time.Second { // the normal rollback timeout is 5 s
			return
		}
		if try == 5 { // five slow runs cannot be blamed on a stalled machine
			t.Fatalf("Run returned %v after its context had ended", took)
		}
	}
}
