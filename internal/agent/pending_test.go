package agent

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

// Before the agent has registered, the coordinator's list says nothing about the agent's own declarations.
func TestUnchangedOperationsNeedARegistration(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"operations_pending":true,"unchanged_operations":["credit"]}`)
	}))
	defer node.Close()
	s := &Settings{Service: "bank", Coordinator: node.URL}
	coord, err := newCoordinator(s, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer coord.close()
	a := &Agent{settings: s, coord: coord}

	if got, err := a.UnchangedOperations(t.Context()); err != nil || got != nil {
		t.Errorf("before the registration: got %q, %v, want none", got, err)
	}
	a.registered.Store(true)
	if got, err := a.UnchangedOperations(t.Context()); err != nil || !slices.Equal(got, []string{"credit"}) {
		t.Errorf("after the registration: got %q, %v, want credit", got, err)
	}
}
