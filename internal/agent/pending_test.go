package agent

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

// agentThatReads returns an agent whose coordinator describes its service as given.
func agentThatReads(t *testing.T, service string) *Agent {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, service)
	}))
	t.Cleanup(node.Close)
	s := &Settings{Service: "bank", Coordinator: node.URL}
	coord, err := newCoordinator(s, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(coord.close)
	return &Agent{settings: s, coord: coord}
}

// Before the agent has registered, the coordinator's list says nothing about the agent's own declarations.
func TestUnchangedOperationsNeedARegistration(t *testing.T) {
	a := agentThatReads(t, `{"operations_pending":true,"unchanged_operations":["credit"]}`)
	if got, err := a.UnchangedOperations(t.Context()); err != nil || got != nil {
		t.Errorf("before the registration: got %q, %v, want none", got, err)
	}
	a.registered.Store(true)
	if got, err := a.UnchangedOperations(t.Context()); err != nil || !slices.Equal(got, []string{"credit"}) {
		t.Errorf("after the registration: got %q, %v, want credit", got, err)
	}
}

// A file that has changed during a drain may need locks that the open transactions lack.
func TestDrainDoesNotHideAPendingChange(t *testing.T) {
	a := agentThatReads(t, `{"state":"draining","operations_pending":true,"unchanged_operations":["credit"]}`)
	a.adopted.Store(true)
	if got, err := a.UnchangedOperations(t.Context()); err != nil || !slices.Equal(got, []string{"credit"}) {
		t.Errorf("got %q, %v, want credit", got, err)
	}
}

// The node's startup probe and its findings must not blame an agent that serves the open transactions of a drain.
func TestAdoptedAgentHasStarted(t *testing.T) {
	a := agentThatReads(t, `{"state":"draining"}`)
	v := NewSupervisor(a.settings)
	v.beginOutage()
	v.setServer(&Server{Agent: a})
	for _, adopted := range []bool{false, true} {
		a.adopted.Store(adopted)
		if _, down := v.Outage(); down == adopted || v.Started() != adopted {
			t.Errorf("adopted = %t, but down = %t and started = %t", adopted, down, v.Started())
		}
	}
}
