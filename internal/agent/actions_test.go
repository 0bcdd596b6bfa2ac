package agent

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// fakeQueue is a backend that has only actions. It also serves as the Opener.
type fakeQueue struct{ closed bool }

func (*fakeQueue) Validate() error { return nil }

func (q *fakeQueue) Open(context.Context, *Environment) (Backend, error) { return queueBackend{q}, nil }

type queueBackend struct{ *fakeQueue }

func (b queueBackend) Close() { b.closed = true }

func (b queueBackend) Registration(baseURL string) participant.Registration {
	return participant.RegistrationFor(participant.ActionsOnly(b), baseURL)
}

func (queueBackend) Actions() map[string]participant.ActionInfo {
	return map[string]participant.ActionInfo{"publish": {Validate: true}}
}

func (queueBackend) Do(context.Context, *participant.Call) (json.RawMessage, error) { return nil, nil }

func (queueBackend) Undo(context.Context, *participant.Call) error { return errors.ErrUnsupported }

func (queueBackend) Validate(context.Context, *participant.Call) error {
	return participant.No("no such topic")
}

func TestAgentWithOnlyActionsRegistersAndServesThem(t *testing.T) {
	coordinator := &fakeCoordinator{gone: true, put: make(chan struct{}, 10)}
	server := httptest.NewServer(coordinator)
	defer server.Close()
	queue, registry := &fakeQueue{}, prometheus.NewRegistry()
	a, err := Start(t.Context(), &Settings{Service: "events", Database: queue, Listen: "127.0.0.1:0", Coordinator: server.URL, ActionTimeout: 7 * time.Second}, &Process{
		Registry: registry, Logger: slog.New(slog.DiscardHandler), Guard: func(h http.Handler, _ string) http.Handler { return h },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stopped := make(chan error, 1)
	go func() { stopped <- a.Run(ctx) }()
	<-coordinator.put

	r := a.registration()
	action := r.Actions["publish"]
	if r.HTTP != (participant.Endpoints{Batch: a.URL + "/assent/batch"}) || action.Timeout != "7s" || r.Limits.PrepareTimeout != "" {
		t.Errorf("registration: %+v", r)
	}
	for url, want := range map[string]int{action.Do: http.StatusOK, action.Validate: http.StatusUnprocessableEntity} {
		req, err := http.NewRequest(http.MethodPost, url, strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Close = true
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Idempotency-Key", "01a20000-0000-7000-8000-000000000001/1"+url[strings.LastIndex(url, "/"):])
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != want {
			t.Errorf("%s: %d, want %d", url, resp.StatusCode, want)
		}
	}
	calls := a.resource.(*meteredActions).calls
	if testutil.ToFloat64(calls.WithLabelValues("publish", "do", "ok")) != 1 || testutil.ToFloat64(calls.WithLabelValues("publish", "validate", "refused")) != 1 {
		t.Error("the calls were not counted")
	}
	if n, err := testutil.GatherAndCount(registry, "assent_agent_prepared", "assent_agent_sweeps_total"); n != 0 || err != nil {
		t.Errorf("%d metrics of prepared branches, %v", n, err)
	}
	if _, err := a.Binding(t.Context()); !errors.Is(err, errNoBranches) {
		t.Errorf("Binding: %v", err)
	}
	cancel()
	if err := <-stopped; err != nil || !queue.closed {
		t.Errorf("Run: %v; closed: %t", err, queue.closed)
	}
}

func TestAgentWithOnlyActionsListsItsFailingCleanup(t *testing.T) {
	failure := cleanup.Failure{AgeMs: 5, Error: "denied"}
	backend := struct {
		queueBackend
		cleanup.Source
	}{Source: cleanup.NewSource(func() cleanup.Failure { return failure })}
	if got := cleanup.Of(newMeteredActions(nil, backend)); got != failure {
		t.Errorf("the resource reports %+v", got)
	}
}

// The command decides whether an agent may run without a key, so its handler must not refuse other hosts.
func TestAgentWithoutAKeyServesOtherHosts(t *testing.T) {
	settings := &Settings{Service: "events", Database: &fakeQueue{}, Listen: "127.0.0.1:0", Coordinator: "http://127.0.0.1:1"}
	a := testkit.Value(Start(t.Context(), settings, &Process{
		Registry: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler), Guard: func(h http.Handler, _ string) http.Handler { return h },
	}))(t)
	defer a.Close()
	defer a.server.Close()
	w := httptest.NewRecorder()
	a.server.Handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path+"/in-doubt", nil)) // its sender is not on loopback
	if w.Code != http.StatusOK {
		t.Errorf("response: %d %s", w.Code, w.Body)
	}
}

func TestActionsForwardTheProblemsOfTheBackend(t *testing.T) {
	if got := problem.Of(newMeteredActions(nil, troubledQueue{})); len(got.UnusableStreams) != 1 {
		t.Errorf("the resource reports %+v", got)
	}
}

type troubledQueue struct{ queueBackend }

func (troubledQueue) Problems() problem.Listed {
	return problem.Listed{UnusableStreams: map[string]string{"orders": "sealed"}}
}

type lockedOutQueue struct{ queueBackend }

func (lockedOutQueue) Ping(context.Context) error {
	return participant.Unavailable(errors.New("wrong password"))
}

func TestListingReportsAnOutageOfTheBroker(t *testing.T) {
	handler := participant.NewHandler("events", newMeteredActions(nil, lockedOutQueue{}), participant.Limits{}, slog.New(slog.DiscardHandler))
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, testkit.LocalRequest(http.MethodGet, "/in-doubt", nil))
	if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), `"unavailable":true`) {
		t.Errorf("response: %d %s", w.Code, w.Body)
	}
}
