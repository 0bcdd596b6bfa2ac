package agent

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// Branch 1 is prepared. Its transaction is still open at first, and then aborts.
func TestSweepRollsBackOnlyBranchesThatTheAbortHas(t *testing.T) {
	for branches, want := range map[string]string{
		`[{"id":"1"},{"id":"2"}]`:          "0 prepared, 0 wakes, 0 hazards",
		`[]`:                               "1 prepared, 1 wakes, 2 hazards",
		`[{"id":"2"}],"hidden_branches":1`: "0 prepared, 0 wakes, 0 hazards", // as the role "register" may see it
		`[],"hidden_branches":2`:           "0 prepared, 0 wakes, 0 hazards",
	} {
		var wakes atomic.Int32
		var state atomic.Value
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, ":wake") {
				wakes.Add(1)
			}
			fmt.Fprintf(w, `{"cluster":%q,"state":%q,"branches":%s,"ruling":"none"}`, cluster, state.Load(), branches)
		}))
		t.Cleanup(srv.Close)
		h := &holding{belongsTo: cluster, held: []string{"01a20000-0000-7000-8000-000000000001"}}
		a := open(t, h, srv.URL)
		for _, now := range []string{"active", "active", "aborted", "aborted"} {
			state.Store(now)
			testkit.NoError(t, a.Sweep(t.Context()))
		}
		got := fmt.Sprintf("%d prepared, %d wakes, %v hazards", len(h.held), wakes.Load(), testutil.ToFloat64(a.metrics.hazards))
		if got != want {
			t.Errorf("the abort has %s: %s, want %s", branches, got, want)
		}
	}
}

// A node of version 0.12.0 hides the branches of other services, and does not count them.
func TestCommitOfAnAbortedBranchIsNotConfirmedByAnOlderNode(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"cluster":%q,"state":"aborted","branches":[{"id":"3"}],"ruling":"none"}`, cluster)
	}))
	t.Cleanup(srv.Close)
	a := open(t, &holding{belongsTo: cluster}, srv.URL)
	for branch, wantRejected := range map[uint32]bool{2: true, 3: true, 4: false} {
		b := participant.InDoubt{Cluster: cluster, Transaction: "01a20000-0000-7000-8000-000000000001", Branch: branch}
		if _, err := a.Confirm(t.Context(), b, participant.PhaseCommit); errors.Is(err, ErrUnconfirmed) != wantRejected {
			t.Errorf("the commit of branch %d: %v", branch, err)
		}
	}
}
