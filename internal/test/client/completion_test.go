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
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// shop is a participant that votes yes, but applies commits only when the test allows it.
type shop struct {
	url  string
	open atomic.Bool
	done atomic.Int64
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/json")
	switch {
	case strings.HasSuffix(r.URL.Path, "/prepare"):
		_, _ = io.WriteString(w, `{"vote":"yes"}`)
	case strings.HasSuffix(r.URL.Path, "/commit") && !s.open.Load():
		http.Error(w, "the shop is closed", http.StatusServiceUnavailable)
	default:
		s.done.Add(1)
		testkit.ServeAgreement(w, r)
	}
}

func openShop(t *testing.T, url string) *shop {
	t.Helper()
	s := &shop{}
	web := httptest.NewServer(s)
	t.Cleanup(web.Close)
	s.url = web.URL
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{url}})
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Close()
	err = participant.RegisterAt(t.Context(), nodes, "shop", participant.Registration{HTTP: participant.Endpoints{
		Prepare: web.URL + "/prepare", Commit: web.URL + "/commit", Rollback: web.URL + "/rollback",
	}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// waiting returns a client that calls its callback whenever it polls for completion.
func waiting(t *testing.T, url string, asked func()) *assent.Client {
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	return client(t, url, roundTripper(func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, "/commit") {
			body, err := io.ReadAll(r.Body)
			if err != nil {
				return nil, err
			}
			if strings.Contains(string(body), `"completed"`) {
				asked()
			}
			r.Body = io.NopCloser(strings.NewReader(string(body)))
		}
		return transport.RoundTrip(r)
	}))
}

func order(ctx context.Context, tx *assent.Tx) error {
	return tx.Defer(ctx, "shop", "a book", assent.Exclusive(tx.ID()))
}

// With Completed, Run returns only after the participant has applied the commit.
func TestRunWaitsForCompletion(t *testing.T) {
	url := coordinator(t)
	s := openShop(t, url)
	for i := range int64(2) {
		s.open.Store(false)
		c := waiting(t, url, func() { s.open.Store(true) })
		if err := c.Run(t.Context(), order, assent.Completed()); err != nil || s.done.Load() != i+1 {
			t.Fatalf("%v; the shop has applied %d of %d commits", err, s.done.Load(), i+1)
		}
	}
}

// The transaction commits, but a participant cannot apply it. Run returns immediately with
// Decided, and after a bounded wait by default. With Completed, it returns an error that
// reports the commit.
func TestRunReportsCommitWhileParticipantIsUnavailable(t *testing.T) {
	url := coordinator(t)
	s := openShop(t, url)
	defer s.open.Store(true)
	var asked atomic.Int64
	if err := waiting(t, url, func() { asked.Add(1) }).Run(t.Context(), order, assent.Decided()); err != nil || asked.Load() != 0 {
		t.Errorf("with Decided: %v after %d polls", err, asked.Load())
	}
	if err := waiting(t, url, func() { asked.Add(1) }).Run(t.Context(), order); err != nil || asked.Load() != 0 { // the node has waited
		t.Errorf("by default: %v after %d polls", err, asked.Load())
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := waiting(t, url, cancel).Run(ctx, order, assent.Completed())
	var unknown *assent.UnknownOutcomeError
	if !errors.As(err, &unknown) || !unknown.Committed || !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "is waiting for shop") {
		t.Errorf("with Completed: %v", err)
	}
}

// A leader that steps down responds at the decision. Run then waits for the rest of the second,
// even if the prepares have taken longer than that.
func TestRunWaitsIfTheNodeHasNot(t *testing.T) {
	for name, slowPrepare := range map[string]time.Duration{"quick": 0, "slow": 1100 * time.Millisecond} {
		var asked atomic.Int64
		c := client(t, coordinator(t), roundTripper(func(r *http.Request) (*http.Response, error) {
			path, isCommit := strings.CutSuffix(r.URL.Path, "/commit")
			if !isCommit {
				r.Close = true
				return http.DefaultTransport.RoundTrip(r)
			}
			if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), `"completed"`) {
				asked.Add(1)
			} else {
				time.Sleep(slowPrepare)
			}
			w := httptest.NewRecorder()
			w.Header().Set("Assent-Cluster", r.Header.Get("Assent-Cluster"))
			_, _ = fmt.Fprintf(w, `{"id":%q,"state":"committing","decided_at":%q}`,
				strings.TrimPrefix(path, "/v1/transactions/"), time.Now().Add(time.Minute).Format(time.RFC3339))
			return w.Result(), nil
		}))
		if err := c.Run(t.Context(), func(context.Context, *assent.Tx) error { return nil }); err != nil || asked.Load() != 1 {
			t.Errorf("%s: %v after %d requests for completion, want 1", name, err, asked.Load())
		}
	}
}

func TestSubmissionChoosesItsWait(t *testing.T) {
	url := coordinator(t)
	openShop(t, url).open.Store(true)
	var sent struct{ Wait string }
	c := client(t, url, roundTripper(func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/v1/transactions" {
			body, _ := io.ReadAll(r.Body)
			testkit.NoError(t, json.Unmarshal(body, &sent))
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		r.Close = true
		return http.DefaultTransport.RoundTrip(r)
	}))
	for want, s := range map[string]assent.Submission{"": {}, "decided": {Decided: true}, "completed": {Completed: true}} {
		sent.Wait, s.Operations = "", []assent.Operation{{Service: "shop", Payload: "a book"}}
		if _, err := c.Submit(t.Context(), s); err != nil || sent.Wait != want {
			t.Errorf("wait = %q, error = %v; want %q", sent.Wait, err, want)
		}
	}
	_, err := c.Submit(t.Context(), assent.Submission{Decided: true, Completed: true})
	if refused, ok := errors.AsType[*assent.Error](err); !ok || refused.Details["field"] != "wait" {
		t.Errorf("with both fields: error = %v", err)
	}
}
