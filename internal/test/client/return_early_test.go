package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log" //nolint:depguard // slog's default logger writes through it
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// slowChecks is a coordinator whose checks end with state once respond is closed.
type slowChecks struct {
	shaky
	respond   chan struct{}
	responded atomic.Int32
}

func newSlowChecks(t *testing.T, state string, cfg assent.Config) *slowChecks {
	s := &slowChecks{respond: make(chan struct{})}
	s.fault.Store(new(fault(func(w http.ResponseWriter, r *http.Request, _ bool) (bool, error) {
		if path.Base(r.URL.Path) != "commit" {
			return false, nil
		}
		select {
		case <-s.respond:
		case <-r.Context().Done():
			return true, r.Context().Err()
		}
		s.responded.Add(1)
		fmt.Fprintf(w, `{"id":%q,"state":%q,"abort":{"reason":%q}}`, path.Base(path.Dir(r.URL.Path)), state, r.Header.Get("Traceparent"))
		return true, nil
	})))
	cfg.Endpoints = []string{"http://127.0.0.1:1"}
	cfg.HTTPClient = &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		if err := s.serve(w, r); err != nil {
			return nil, err
		}
		return w.Result(), nil
	})}
	s.Client = connect(t, cfg)
	return s
}

// place makes a local commit whose COMMIT returns commitErr. Its context ends when it returns, as a web request's does.
func (s *slowChecks) place(ctx context.Context, submission assent.Submission, commitErr error) (*assent.Transaction, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	submission.Operations = []assent.Operation{{Service: "bank"}}
	return s.Commit(ctx, assent.LocalTx{
		Service:  "shop",
		Exec:     func(context.Context, string) error { return nil },
		Commit:   func(context.Context) error { return commitErr },
		Rollback: func(context.Context) error { return nil },
	}, submission)
}

// blocks starts f, and reports whether it is still running once every goroutine waits.
func blocks(f func()) bool {
	var returned atomic.Bool
	go func() {
		f()
		returned.Store(true)
	}()
	synctest.Wait()
	return !returned.Load()
}

func TestReturnEarlyIsBoundedAndCloseSendsThePendingRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const slots = 64
		s := newSlowChecks(t, "committed", assent.Config{ReturnEarly: true})
		place := func() {
			if got, err := s.place(t.Context(), assent.Submission{}, nil); err != nil || !got.Committed() {
				t.Errorf("got %+v, %v", got, err)
			}
		}
		for i := range slots {
			if blocks(place) {
				t.Fatalf("order %d waits for its check", i+1)
			}
		}
		if !blocks(place) {
			t.Error("an order has returned early without a free slot")
		}
		close(s.respond)
		synctest.Wait()

		s.respond = make(chan struct{})
		if blocks(place) {
			t.Error("the slots were not released")
		}
		if !blocks(s.Close) {
			t.Error("Close does not wait for the pending request")
		}
		close(s.respond)
		synctest.Wait()
		if got := s.responded.Load(); got != slots+2 {
			t.Errorf("%d checks have run, want %d", got, slots+2)
		}
	})
}

func TestReturnEarlyWaitsUnlessTheCommitIsCertainAndTheCallerAgrees(t *testing.T) {
	for name, c := range map[string]struct {
		returnEarly, completed bool
		commitErr              error
	}{"default": {}, "Completed": {true, true, nil}, "failed COMMIT": {true, false, errBroken}} {
		bubble.Test(t, func(t *testing.T) {
			s := newSlowChecks(t, "aborted", assent.Config{ReturnEarly: c.returnEarly})
			close(s.respond)
			_, err := s.place(t.Context(), assent.Submission{Completed: c.completed}, c.commitErr)
			if lost := errors.As(err, new(*assent.LocalCommitLostError)); err == nil || lost != (c.commitErr == nil) {
				t.Errorf("%s: error = %v", name, err)
			}
		})
	}
}

func TestReturnEarlyLogsALostCommitEvenWithoutALogger(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	bubble.Test(t, func(t *testing.T) {
		type traceKey struct{}
		s := newSlowChecks(t, "aborted", assent.Config{ReturnEarly: true, Trace: func(ctx context.Context, h http.Header) {
			if parent, ok := ctx.Value(traceKey{}).(string); ok {
				h.Set("Traceparent", parent)
			}
		}})
		got, err := s.place(context.WithValue(t.Context(), traceKey{}, "the-callers-trace"), assent.Submission{}, nil)
		if err != nil || got.State != "committing" {
			t.Fatalf("got %+v, %v", got, err)
		}
		close(s.respond)
		s.Close()
		for _, want := range []string{"ERROR", got.ID, "the local COMMIT succeeded", "the-callers-trace"} {
			if !strings.Contains(logged.String(), want) {
				t.Errorf("the log lacks %q: %s", want, &logged)
			}
		}
	})
}

func TestCloseGivesUpOnASilentCoordinator(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var logged bytes.Buffer
		s := newSlowChecks(t, "committed", assent.Config{ReturnEarly: true, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
		got, err := s.place(t.Context(), assent.Submission{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		s.Close()
		if took := time.Since(began); took > 10*time.Second { // on the test's fake clock
			t.Errorf("Close took %v", took)
		}
		if text := logged.String(); !strings.Contains(text, "cannot confirm") || !strings.Contains(text, got.ID) {
			t.Errorf("log = %s", text)
		}
	})
}
