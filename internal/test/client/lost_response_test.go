package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/node/server"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// lostThen forwards the first request for path and drops its response. Retries are handled by
// proxy.
func lostThen(t *testing.T, path string, proxy func(w http.ResponseWriter)) http.RoundTripper {
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	var n atomic.Int64
	return roundTripper(func(req *http.Request) (*http.Response, error) {
		if !strings.HasSuffix(req.URL.Path, path) {
			return transport.RoundTrip(req)
		}
		if n.Add(1) == 1 {
			resp, err := transport.RoundTrip(req)
			if err == nil {
				_, _ = io.Copy(io.Discard, resp.Body)
				_ = resp.Body.Close()
			}
			return nil, errBroken
		}
		w := httptest.NewRecorder()
		proxy(w)
		return w.Result(), nil
	})
}

// A step with an unreadable response may have been accepted. It was reported as failed, so the
// transaction must not commit, as the documentation of Tx promises.
func TestUnreadableStepResponsePreventsCommit(t *testing.T) {
	url := coordinator(t)
	c := client(t, url, lostThen(t, "/operations", func(w http.ResponseWriter) { _, _ = io.WriteString(w, "<html>sign in</html>") }))
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		if err := tx.Defer(ctx, "bank-a", posting("u1", 1, -5), assent.Exclusive("accounts/1")); err == nil {
			t.Error("the unreadable response was accepted")
		}
		return nil // ignore the failed step
	})
	if a := balance(t, client(t, url, nil), "bank-a", 1); err == nil && a != 100 {
		t.Errorf("a step that was reported as failed was committed: balance %d", a)
	}
}

// late holds back the first request for path and returns a network error. deliver sends the
// request later.
func late(t *testing.T, path string) (network http.RoundTripper, deliver func()) {
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	var n atomic.Int64
	var kept *http.Request
	network = roundTripper(func(req *http.Request) (*http.Response, error) {
		if strings.HasSuffix(req.URL.Path, path) && n.Add(1) == 1 {
			body, _ := io.ReadAll(req.Body)
			kept = req.Clone(context.Background())
			kept.Body = io.NopCloser(bytes.NewReader(body))
			return nil, errBroken
		}
		return transport.RoundTrip(req)
	})
	return network, func() {
		resp, err := transport.RoundTrip(kept)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
	}
}

// A rejected retry proves nothing about a first attempt that is still in flight. If the caller
// sees the rejection, that attempt must never take effect.
func TestLostAttemptHasNoEffectAfterReportedRejection(t *testing.T) {
	url := coordinator(t)
	calm := client(t, url, nil)
	register := func() {
		req, err := http.NewRequest(http.MethodPut, url+"/v1/services/late", strings.NewReader(
			`{"http":{"prepare":"http://127.0.0.1:1/p","commit":"http://127.0.0.1:1/c","rollback":"http://127.0.0.1:1/r"}}`))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(req)
		if err != nil || resp.StatusCode != 200 {
			t.Fatal(resp, err)
		}
		resp.Body.Close()
		http.DefaultClient.CloseIdleConnections()
	}
	network, deliver := late(t, "/transactions")
	id := assent.NewID()
	_, err := client(t, url, network).Submit(t.Context(), assent.Submission{ID: id, Timeout: 200 * time.Millisecond, Operations: []assent.Operation{{Service: "late", Payload: 1, Locks: []assent.Lock{assent.Exclusive("k")}}}})
	register()
	deliver()
	state, getErr := calm.Get(t.Context(), id)
	var u *assent.UnknownOutcomeError
	if getErr == nil && !state.Aborted() && !errors.As(err, &u) {
		t.Errorf("got %T %v, which implies no effect, but the transaction is %s", err, err, state.State)
	}
}

// The first attempt commits but loses its response, and the retry is rejected.
func TestLostAttemptIsReportedAsCommitted(t *testing.T) {
	url := coordinator(t)
	refusal := `{"code":9,"message":"service \"bank-a\" is being removed","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo","reason":"SERVICE_DRAINING","domain":"assent"}]}`
	refusals := 0
	network := lostThen(t, "/transactions", func(w http.ResponseWriter) {
		refusals++
		w.WriteHeader(http.StatusConflict)
		_, _ = io.WriteString(w, refusal)
	})
	forward := client(t, url, nil)
	c := client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
		if refusals > 0 && strings.HasSuffix(req.URL.Path, "/transactions") { // once is enough
			return http.DefaultTransport.RoundTrip(req)
		}
		return network.RoundTrip(req)
	}))
	defer http.DefaultClient.CloseIdleConnections()
	got, err := c.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{{Service: "bank-a", Payload: posting("once", 1, -5), Locks: []assent.Lock{assent.Exclusive("accounts/1")}}}})
	if err != nil || !got.Committed() || refusals != 1 {
		t.Errorf("%+v, %v, after %d rejections", got, err, refusals)
	}
	if a := balance(t, forward, "bank-a", 1); a != 95 {
		t.Errorf("balance %d", a)
	}
}

// A response that no coordinator would send counts as neither accepting nor rejecting a step.
func TestInvalidStepResponsesNeitherAcceptNorReject(t *testing.T) {
	for name, body := range map[string]string{
		"empty":                       `{}`,
		"another transaction's abort": `{"transaction":{"id":"x","state":"aborted","abort":{"reason":"VOTED_NO"}}}`,
		"no results":                  `{"transaction":{"state":"active"}}`,
	} {
		t.Run(name, func(t *testing.T) {
			url := coordinator(t)
			c := client(t, url, lostThen(t, "/operations", func(w http.ResponseWriter) { _, _ = io.WriteString(w, body) }))
			err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
				if err := tx.Defer(ctx, "bank-a", posting("u1", 1, -5), assent.Exclusive("accounts/1")); err == nil {
					t.Error("the invalid response was accepted")
				}
				return nil
			}, assent.WithTries(1))
			if a := balance(t, client(t, url, nil), "bank-a", 1); err == nil || a != 100 {
				t.Errorf("%v, balance %d", err, a)
			}
		})
	}
}

// A response that no coordinator would send must not count as a successful begin or commit.
func TestInvalidTransactionResponsesAreNotSuccesses(t *testing.T) {
	for name, body := range map[string]string{
		"empty":   `{}`,
		"null":    `null`,
		"another": `{"id":"x","state":"committed"}`,
		"no id":   `{"state":"committed"}`,
		"no body": ``,
	} {
		t.Run(name, func(t *testing.T) {
			url := coordinator(t)
			transport := &http.Transport{}
			defer transport.CloseIdleConnections()
			stranger := func(path string) *assent.Client {
				return client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
					if !strings.HasSuffix(req.URL.Path, path) {
						return transport.RoundTrip(req)
					}
					w := httptest.NewRecorder()
					_, _ = io.WriteString(w, body)
					return w.Result(), nil
				}))
			}
			op := assent.Operation{Service: "bank-a", Payload: posting("u1", 1, -5), Locks: []assent.Lock{assent.Exclusive("accounts/1")}}
			work := func(ctx context.Context, tx *assent.Tx) error {
				return tx.Defer(ctx, op.Service, op.Payload, op.Locks...)
			}
			if err := stranger(":begin").Run(t.Context(), work); err == nil {
				t.Error("begun")
			}
			var u *assent.UnknownOutcomeError
			if err := stranger("/commit").Run(t.Context(), work); !errors.As(err, &u) {
				t.Fatalf("commit: %v", err)
			}
			if _, err := stranger("/transactions").Submit(t.Context(), assent.Submission{Operations: []assent.Operation{op}}); !errors.As(err, &u) {
				t.Errorf("submit: %v", err)
			}
			if got, err := stranger("/"+u.ID).Get(t.Context(), u.ID); err == nil {
				t.Errorf("get: %+v", got)
			}
			if got, err := stranger("/rollback").Rollback(t.Context(), u.ID); err == nil {
				t.Errorf("rollback: %+v", got)
			}
		})
	}
}

func TestUndecidedResponseIsRetriedWithBackoff(t *testing.T) {
	var n atomic.Int64
	id := assent.NewID()
	c := client(t, "http://127.0.0.1:1", roundTripper(func(req *http.Request) (*http.Response, error) {
		if req.Method == http.MethodPost {
			n.Add(1)
		}
		w := httptest.NewRecorder()
		_, _ = io.WriteString(w, `{"id":"`+id+`","state":"preparing"}`)
		return w.Result(), nil
	}))
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	_, err := c.Submit(ctx, assent.Submission{ID: id, Operations: []assent.Operation{{Service: "a", Payload: 1}}})
	var u *assent.UnknownOutcomeError
	if !errors.As(err, &u) || n.Load() > 10 { // 10, 20, 40 ms and so on
		t.Errorf("%d requests: %v", n.Load(), err)
	}
}

// With errgroup, a context's cause can be another request's rejection or abort. If this
// request's response is lost, that cause must not be mistaken for its outcome.
func TestContextCauseIsNotTheOutcome(t *testing.T) {
	url := coordinator(t)
	for name, cause := range map[string]error{
		"refusal": &assent.Error{Status: 400, Reason: assent.ReasonUnknownService, Message: "of another request"},
		"abort":   &assent.AbortedError{ID: assent.NewID(), Reason: assent.ReasonDeadlock, Message: "of another transaction"},
	} {
		for _, how := range []string{"submit", "run"} {
			t.Run(name+"/"+how, func(t *testing.T) {
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				transport := &http.Transport{}
				defer transport.CloseIdleConnections()
				c := client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
					resp, err := transport.RoundTrip(req)
					if !strings.HasSuffix(req.URL.Path, "/commit") && req.URL.Path != "/v1/transactions" {
						return resp, err
					}
					if err == nil { // the transaction has committed
						_, _ = io.Copy(io.Discard, resp.Body)
						_ = resp.Body.Close()
					}
					cancel(cause)
					return nil, errBroken
				}))
				id := assent.NewID()
				op := assent.Operation{Service: "bank-a", Payload: posting(name+how, 1, -5), Locks: []assent.Lock{assent.Exclusive("accounts/1")}}
				var err error
				if how == "submit" {
					_, err = c.Submit(ctx, assent.Submission{ID: id, Operations: []assent.Operation{op}})
				} else {
					err = c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
						id = tx.ID()
						return tx.Defer(ctx, op.Service, op.Payload, op.Locks...)
					})
				}
				if state, err := client(t, url, nil).Get(t.Context(), id); err != nil || !state.Committed() {
					t.Fatal(state, err)
				}
				var refused *assent.Error
				var aborted *assent.AbortedError
				var unknown *assent.UnknownOutcomeError
				if !errors.As(err, &unknown) || unknown.ID != id || errors.As(err, &refused) || errors.As(err, &aborted) || !errors.Is(err, context.Canceled) {
					t.Errorf("a commit was reported as %T: %v", err, err)
				}
				if !strings.Contains(err.Error(), "of another") {
					t.Errorf("the error omits the cause: %v", err)
				}
			})
		}
	}
}

// After a lost response, a gateway rejects the retry in the coordinator's error format, but
// with its own domain.
func TestGatewayRejectionLeavesOutcomeUnknown(t *testing.T) {
	for _, path := range []string{"/commit", "/transactions"} {
		url := coordinator(t)
		c := client(t, url, lostThen(t, path, func(w http.ResponseWriter) {
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, `{"code":7,"message":"quota exceeded","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo","reason":"RATE_LIMIT_EXCEEDED","domain":"example.com"}]}`)
		}))
		id := assent.NewID()
		op := assent.Operation{Service: "bank-a", Payload: posting("once", 1, -5), Locks: []assent.Lock{assent.Exclusive("accounts/1")}}
		var err error
		if path == "/commit" {
			err = c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
				id = tx.ID()
				return tx.Defer(ctx, op.Service, op.Payload, op.Locks...)
			})
		} else {
			_, err = c.Submit(t.Context(), assent.Submission{ID: id, Operations: []assent.Operation{op}})
		}
		if state, err := client(t, url, nil).Get(t.Context(), id); err != nil || !state.Committed() {
			t.Fatal(path, state, err)
		}
		if _, ok := errors.AsType[*assent.UnknownOutcomeError](err); !ok {
			t.Errorf("%s: a commit was reported as %T: %v", path, err, err)
		}
	}
}

// The retry reaches a node with a lower size limit, as can happen during a rolling restart.
func TestRetryRejectedByLowerLimitIsNotTheOutcome(t *testing.T) {
	urls := coordinatorWith(t, server.Limits{}, server.Limits{MaxRequestBytes: 150})
	second, err := url.Parse(urls[1])
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	var attempts atomic.Int64
	c := client(t, urls[0], roundTripper(func(req *http.Request) (*http.Response, error) {
		if !strings.HasSuffix(req.URL.Path, "/transactions") {
			return transport.RoundTrip(req)
		}
		if attempts.Add(1) > 1 {
			req = req.Clone(req.Context())
			req.URL.Host, req.Host = second.Host, second.Host
			return transport.RoundTrip(req)
		}
		resp, err := transport.RoundTrip(req)
		if err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
		return nil, errBroken
	}))
	id := assent.NewID()
	got, err := c.Submit(t.Context(), assent.Submission{ID: id, Operations: []assent.Operation{{
		Service: "bank-a", Payload: posting("once", 1, -5), Locks: []assent.Lock{assent.Exclusive("accounts/1")},
	}}})
	state, getErr := client(t, urls[0], nil).Get(t.Context(), id)
	if getErr != nil || attempts.Load() < 2 {
		t.Fatal(attempts.Load(), getErr)
	}
	var u *assent.UnknownOutcomeError
	if state.Committed() && !errors.As(err, &u) && (err != nil || !got.Committed()) {
		t.Errorf("the transaction is %s, but was reported as %T: %v", state.State, err, err)
	}
}

// If a transaction was seen undecided, or a rollback shows that it committed, a rejected retry
// must not be reported as its outcome.
func TestRejectionAfterUndecidedResponseIsNotTheOutcome(t *testing.T) {
	const tooLarge = `{"code":3,"message":"the body is too large","details":[{"reason":"REQUEST_TOO_LARGE","domain":"assent"}]}`
	const committed = `{"code":9,"message":"it is committed","details":[{"reason":"ALREADY_COMMITTED","domain":"assent"}]}`
	for name, first := range map[string]string{"lost": "", "preparing": `{"id":"ID","state":"preparing"}`, "committing": `{"id":"ID","state":"committing"}`} {
		t.Run(name, func(t *testing.T) {
			var id atomic.Value // also accessed by background requests
			id.Store(assent.NewID())
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			var posts atomic.Int64
			var network roundTripper = func(req *http.Request) (*http.Response, error) {
				w := httptest.NewRecorder()
				say := func(status int, body string) (*http.Response, error) {
					w.WriteHeader(status)
					_, _ = io.WriteString(w, strings.ReplaceAll(body, "ID", id.Load().(string))) //nolint:forcetypeassert // it is
					return w.Result(), nil
				}
				switch {
				case strings.HasSuffix(req.URL.Path, ":begin"):
					var body struct{ ID string }
					_ = json.NewDecoder(req.Body).Decode(&body)
					id.Store(body.ID)
					return say(200, `{"id":"ID","state":"active"}`)
				case strings.HasSuffix(req.URL.Path, "/rollback"):
					return say(409, committed)
				case req.Method == http.MethodGet && strings.HasPrefix(req.URL.Path, "/v1/transactions/"):
					return say(200, `{"id":"ID","state":"committing"}`)
				case !strings.HasSuffix(req.URL.Path, "/transactions") && !strings.HasSuffix(req.URL.Path, "/commit"):
					return say(404, "")
				}
				switch n := posts.Add(1); {
				case n == 1 && first == "":
					return nil, errBroken
				case n == 1:
					return say(200, first)
				case n == 5: // the rejections never stop
					cancel()
				}
				return say(413, tooLarge)
			}
			var u *assent.UnknownOutcomeError
			got, err := client(t, "http://127.0.0.1:1", network).Submit(ctx, assent.Submission{ID: id.Load().(string), Completed: true, Operations: []assent.Operation{{Service: "a", Payload: 1}}})
			if !errors.As(err, &u) {
				t.Errorf("Submit: %+v, %T %v", got, err, err)
			}
			if first == `{"id":"ID","state":"committing"}` { // a commit counts this as success
				return
			}
			posts.Store(0)
			ctx, cancel = context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if err := client(t, "http://127.0.0.1:1", network).Run(ctx, func(context.Context, *assent.Tx) error { return nil }); !errors.As(err, &u) {
				t.Errorf("Run: %T %v", err, err)
			}
		})
	}
}

// Invalid input cannot have taken effect, so its outcome is not reported as unknown.
func TestInvalidInputAfterLostAttemptHasKnownOutcome(t *testing.T) {
	url := coordinator(t)
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	var begins atomic.Int64
	c := client(t, url, roundTripper(func(req *http.Request) (*http.Response, error) {
		if strings.HasSuffix(req.URL.Path, ":begin") && begins.Add(1) == 1 {
			return nil, errBroken
		}
		return transport.RoundTrip(req)
	}))
	var refused *assent.Error
	err := c.Run(t.Context(), func(context.Context, *assent.Tx) error { return nil }, assent.WithTimeout(time.Millisecond))
	if !errors.As(err, &refused) || begins.Load() < 2 {
		t.Errorf("a timeout out of range: %T %v", err, err)
	}
	var u *assent.UnknownOutcomeError
	_, err = c.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{{Service: "bank-a", Payload: make(chan int)}}})
	if err == nil || errors.As(err, &u) {
		t.Errorf("a payload that is not JSON: %T %v", err, err)
	}
}

// A proxy may have repeated the request at the node that was not ready, after another node had accepted it.
func TestRejectionAfterNotReadyIsNotTheOutcome(t *testing.T) {
	for name, test := range map[string]struct {
		key      *string
		rollback string // the state that a rollback reports, or "" if the transaction has committed
		want     func(error) bool
	}{
		"the proxy's first copy has committed": {want: func(err error) bool { return err == nil }},
		"a rollback confirms the rejection":    {rollback: "aborted", want: isOverloaded},
		"with a key": {key: new("order/1"), want: func(err error) bool {
			return errors.As(err, new(*assent.UnknownOutcomeError)) && !isOverloaded(err)
		}},
	} {
		bubble.Test(t, func(t *testing.T) {
			submissions := 0
			c := answeredBy(t, func(w http.ResponseWriter, r *http.Request) bool {
				id, isRollback := strings.CutSuffix(strings.TrimPrefix(r.URL.Path, "/v1/transactions/"), "/rollback")
				switch {
				case r.Method == http.MethodGet:
					fmt.Fprintf(w, `{"id":%q,"state":"committed"}`, id)
				case isRollback && test.rollback == "":
					turnAway(w, http.StatusConflict, assent.ReasonAlreadyCommitted)
				case isRollback:
					fmt.Fprintf(w, `{"id":%q,"state":%q,"abort":{"reason":"CLIENT_ROLLBACK"}}`, id, test.rollback)
				case submissions == 0:
					submissions++
					turnAway(w, http.StatusServiceUnavailable, "NOT_READY")
				default:
					rejectAsOverloaded(w, "bank")
				}
				return true
			})
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if _, err := c.Submit(ctx, assent.Submission{IdempotencyKey: test.key}); !test.want(err) {
				t.Errorf("%s: %T %v", name, err, err)
			}
		})
	}
}

func TestLocalCommitWithoutItsMarkIsRejectedAfterNotReady(t *testing.T) {
	for _, failFast := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			var attempts atomic.Int32
			s := newShaky(t, failFast, func(w http.ResponseWriter, r *http.Request, _ bool) (bool, error) {
				switch {
				case strings.HasSuffix(r.URL.Path, "/rollback"):
					return false, nil
				case attempts.Add(1) == 1:
					return hasNoLeader(w, r, failFast)
				}
				rejectAsOverloaded(w, "bank")
				return true, nil
			})
			if _, err := s.order(t, 10*time.Second); !isOverloaded(err) || errors.As(err, new(*assent.UnknownOutcomeError)) {
				t.Errorf("fail fast %v: %T %v", failFast, err, err)
			}
		})
	}
}
