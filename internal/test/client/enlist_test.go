package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// crediting starts a service that enlists its own operation in its caller's transaction, so
// that callers need not know its keys.
func crediting(t *testing.T, c *assent.Client) *httptest.Server {
	t.Helper()
	join := participant.Middleware{Enlist: func(ctx context.Context, id string) error {
		_, err := c.Enlist(ctx, id, "credit", assent.StepOperation{Operation: assent.Operation{
			Service: "bank-b", Payload: posting(id, 2, 5), Locks: []assent.Lock{assent.Exclusive("accounts/2")},
		}})
		return err
	}}
	web := httptest.NewServer(join.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, _ := participant.TransactionFromContext(r.Context())
		_, _ = fmt.Fprint(w, id)
	})))
	t.Cleanup(web.Close)
	return web
}

// call calls the service as a part of the transaction.
func call(ctx context.Context, t *testing.T, url, id string) error {
	t.Helper()
	ctx, err := participant.ContextWithTransaction(ctx, id)
	if err != nil {
		return err
	}
	status, _, err := testkit.Request{URL: url, Transport: &participant.Transport{Base: &http.Transport{}}}.Do(ctx)
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("%d %s", status, http.StatusText(status))
	}
	return err
}

func TestEnlistAddsOperationsOnlyToOpenTransactions(t *testing.T) {
	c := client(t, coordinator(t), nil)
	service := crediting(t, c)
	var id string
	if err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		if err := tx.Defer(ctx, "bank-a", posting("t1", 1, -5), assent.Exclusive("accounts/1")); err != nil {
			return err
		}
		for range 2 { // the step key makes the second call a duplicate
			if err := call(ctx, t, service.URL, id); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if a, b := balance(t, c, "bank-a", 1), balance(t, c, "bank-b", 2); a != 95 || b != 105 {
		t.Errorf("balances %d and %d", a, b)
	}
	// Enlisting after the commit is rejected.
	_, err := c.Enlist(t.Context(), id, "late", assent.StepOperation{Operation: assent.Operation{Service: "bank-b", Payload: posting("late", 2, 5), Locks: []assent.Lock{assent.Exclusive("accounts/2")}}})
	var refused *assent.Error
	if !errors.As(err, &refused) || refused.Reason != assent.ReasonAlreadyDecided {
		t.Errorf("after the commit: %v", err)
	}
	if err := call(t.Context(), t, service.URL, id); err == nil || !strings.HasPrefix(err.Error(), "409 ") {
		t.Errorf("a call after the commit: %v", err)
	}
	// So is enlisting after an abort.
	err = c.Run(t.Context(), func(_ context.Context, tx *assent.Tx) error {
		id = tx.ID()
		return errTooLittle
	})
	if !errors.Is(err, errTooLittle) {
		t.Fatal(err)
	}
	_, err = c.Enlist(t.Context(), id, "late", assent.StepOperation{Operation: assent.Operation{Service: "bank-b", Payload: posting("late", 2, 5), Locks: []assent.Lock{assent.Exclusive("accounts/2")}}})
	var aborted *assent.AbortedError
	if !errors.As(err, &aborted) || aborted.ID != id || aborted.Reason != assent.ReasonClientRollback {
		t.Errorf("after the abort: %v", err)
	}
	if err := call(t.Context(), t, service.URL, id); err == nil || !strings.HasPrefix(err.Error(), "409 ") {
		t.Errorf("a call after the abort: %v", err)
	}
}

// Run retries a wounded transaction even if the function sees only the resulting error from a
// service.
func TestRunRetriesWoundReportedByService(t *testing.T) {
	c := client(t, coordinator(t), nil)
	service := crediting(t, c)
	attempts := 0
	err := c.Run(t.Context(), func(ctx context.Context, older *assent.Tx) error {
		time.Sleep(10 * time.Millisecond) // the ages differ
		return c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			if attempts++; attempts == 1 {
				if err := tx.Lock(ctx, assent.Exclusive("k").Of("bank-a")); err != nil {
					return err
				}
				if err := older.Lock(ctx, assent.Exclusive("k").Of("bank-a")); err != nil {
					return err
				}
			}
			return call(ctx, t, service.URL, tx.ID())
		})
	})
	if err != nil || attempts != 2 {
		t.Errorf("%v after %d attempts", err, attempts)
	}
	if b := balance(t, c, "bank-b", 2); b != 105 {
		t.Errorf("balance %d", b)
	}
}

// Across several steps, a branch may exceed the per-step limit on operations.
func TestOperationLimitAppliesPerStep(t *testing.T) {
	c := client(t, coordinator(t), nil)
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		for i := range 300 {
			if err := tx.Defer(ctx, "bank-a", posting(fmt.Sprint("m", i), 1, 1), assent.Exclusive("accounts/1")); err != nil {
				return err
			}
		}
		return nil
	}, assent.WithTimeout(2*time.Minute), assent.WithTries(1))
	if err != nil {
		t.Error(err)
	}
}

// holding runs do while an older transaction holds accounts/2 of bank-b. do can release the
// lock early.
func holding(t *testing.T, c *assent.Client, do func(release func())) {
	t.Helper()
	holds, released := make(chan struct{}), make(chan struct{})
	var once sync.Once
	release := func() { once.Do(func() { close(released) }) }
	defer release()
	var holder sync.WaitGroup
	defer holder.Wait()
	failed := make(chan error, 1)
	holder.Go(func() {
		failed <- c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			if err := tx.Lock(ctx, assent.Exclusive("accounts/2").Of("bank-b")); err != nil {
				return err
			}
			close(holds)
			<-released
			return nil
		}, assent.WithTries(1))
	})
	select {
	case <-holds:
	case err := <-failed:
		t.Fatal(err)
	}
	time.Sleep(2 * time.Millisecond) // makes the holder older
	do(release)
	release()
	if err := <-failed; err != nil {
		t.Error(err)
	}
}

// joining starts a service that enlists a credit of one point to account 2 of bank-b, with an
// optional timeout.
func joining(t *testing.T, c *assent.Client, within time.Duration) (web *httptest.Server, served *atomic.Int64) {
	t.Helper()
	served = new(atomic.Int64)
	join := participant.Middleware{Enlist: func(ctx context.Context, id string) error {
		if within > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, within)
			defer cancel()
		}
		_, err := c.Enlist(ctx, id, "point", assent.StepOperation{Operation: assent.Operation{
			Service: "bank-b", Payload: posting(id, 2, 5), Locks: []assent.Lock{assent.Exclusive("accounts/2")},
		}})
		return err
	}}
	web = httptest.NewServer(join.Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served.Add(1) })))
	t.Cleanup(web.Close)
	return web, served
}

// If a service's Enlist times out, its operation must not be committed by a caller that
// ignores the failure.
func TestEnlistTimeoutRollsBack(t *testing.T) {
	url := coordinator(t)
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	var rolledBack atomic.Bool
	c := client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
		resp, err := transport.RoundTrip(req)
		if strings.HasSuffix(req.URL.Path, "/rollback") && err == nil && resp.StatusCode == http.StatusOK {
			rolledBack.Store(true)
		}
		return resp, err
	}))
	web, served := joining(t, c, 100*time.Millisecond)
	for try := 1; !rolledBack.Load(); try++ { // the rollback's one-second timeout can expire on a stalled machine
		if try > 5 {
			t.Fatal("nothing was rolled back")
		}
		holding(t, c, func(release func()) {
			err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
				defer release()
				if err := tx.Defer(ctx, "bank-a", posting(tx.ID(), 1, -5), assent.Exclusive("accounts/1")); err != nil {
					return err
				}
				// The rollback may cancel ctx before the service has responded.
				if err := call(context.WithoutCancel(ctx), t, web.URL, tx.ID()); err == nil || !strings.HasPrefix(err.Error(), "503 ") {
					t.Errorf("the service: %v", err)
				}
				return nil // ignore the failure
			}, assent.WithTries(1))
			if rolledBack.Load() && err == nil || served.Load() > 0 {
				t.Errorf("the service took part although it failed to enlist: %v, served %d times", err, served.Load())
			}
		})
	}
}

// With authentication, a service may lack permission to roll back. Its response must then stop
// the owner from committing, even through an intermediate service that ignores the failure.
func TestEnlistTimeoutStopsCommitWithoutRollbackPermission(t *testing.T) {
	url := coordinator(t)
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	guest := client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
		answer := httptest.NewRecorder()
		if strings.HasSuffix(req.URL.Path, "/rollback") {
			http.Error(answer, `{"details":[{"reason":"NOT_OWNER"}]}`, http.StatusForbidden)
			return answer.Result(), nil
		}
		resp, err := transport.RoundTrip(req)
		if err != nil || !strings.HasSuffix(req.URL.Path, "/operations") {
			return resp, err
		}
		http.Error(answer, `{"details":[{"reason":"INTERNAL"}]}`, http.StatusInternalServerError)
		return answer.Result(), resp.Body.Close()
	}))
	web, _ := joining(t, guest, 0)
	services := map[string]string{"directly": web.URL}
	for name, answer := range map[string]func(http.ResponseWriter){
		"empty response": func(http.ResponseWriter) {},
		"a body":         func(w http.ResponseWriter) { fmt.Fprint(w, "fine") },
		"a stream":       func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
	} {
		between := httptest.NewServer(participant.Middleware{}.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			id, _ := participant.TransactionFromContext(r.Context())
			_ = call(r.Context(), t, web.URL, id)
			answer(w)
		})))
		t.Cleanup(between.Close)
		services["through a service with "+name] = between.URL
	}
	owner := client(t, url, nil)
	for name, service := range services {
		err := owner.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			_ = call(ctx, t, service, tx.ID())
			return nil // ignore the failure
		}, assent.WithTries(1))
		if err == nil || !strings.Contains(err.Error(), "is rolled back") {
			t.Errorf("%s: error = %v, want a rollback", name, err)
		}
	}
}

// A caller with a per-attempt timeout retries its call to the service. The operation is
// enlisted exactly once.
func TestRetriedCallEnlistsOnce(t *testing.T) {
	c := client(t, coordinator(t), nil)
	web, served := joining(t, c, 0)
	holding(t, c, func(release func()) {
		err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			hasty, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			if err := call(hasty, t, web.URL, tx.ID()); err == nil {
				t.Error("the service enlisted while its key was held")
			}
			release()
			return call(ctx, t, web.URL, tx.ID())
		}, assent.WithTries(1))
		if err != nil || served.Load() != 1 {
			t.Errorf("%v, served %d times", err, served.Load())
		}
	})
	if b := balance(t, c, "bank-b", 2); b != 105 {
		t.Errorf("balance %d", b)
	}
}

// Run retries a wounded transaction even if the function's error wraps the abort of a
// different one.
func TestRunRetriesWoundDespiteUnrelatedAbort(t *testing.T) {
	c := client(t, coordinator(t), nil)
	attempts := 0
	err := c.Run(t.Context(), func(ctx context.Context, older *assent.Tx) error {
		time.Sleep(2 * time.Millisecond) // the ages differ
		return c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			if attempts++; attempts > 1 {
				return nil
			}
			if err := tx.Lock(ctx, assent.Exclusive("k").Of("bank-a")); err != nil {
				return err
			}
			if err := older.Lock(ctx, assent.Exclusive("k").Of("bank-a")); err != nil { // wounds tx
				return err
			}
			_, err := c.Submit(ctx, assent.Submission{Operations: []assent.Operation{{
				Service: "bank-b", Payload: posting("no", 1, -500), Locks: []assent.Lock{assent.Exclusive("accounts/1")},
			}}})
			return fmt.Errorf("a transaction besides: %w", err) // VOTED_NO
		})
	})
	if err != nil || attempts != 2 {
		t.Errorf("%v after %d attempts", err, attempts)
	}
}
