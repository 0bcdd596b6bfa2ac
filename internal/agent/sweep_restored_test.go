package agent

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
)

func TestSweepReportsBranchOfRestoredTransaction(t *testing.T) {
	for _, state := range []string{"aborting", "aborted"} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"cluster":%q,"state":%q,"restored":true,"ruling":"none"}`, cluster, state)
		}))
		t.Cleanup(srv.Close)
		h := &holding{belongsTo: cluster, held: []string{"01a20000-0000-7000-8000-000000000001"}}
		a := open(t, h, srv.URL)
		for range 2 {
			if err := a.Sweep(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if hazards := testutil.ToFloat64(a.metrics.hazards); len(h.held) != 1 || hazards != 1 {
			t.Errorf("%s: %d prepared branches and %v hazards, want 1 and 1", state, len(h.held), hazards)
		}
	}
}

func TestSweepLeavesACommittedBranchToTheCoordinatorFirst(t *testing.T) {
	var wakes atomic.Int32
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, ":wake") {
			wakes.Add(1)
		}
		fmt.Fprintf(w, `{"cluster":%q,"state":"committed"}`, cluster)
	}))
	t.Cleanup(srv.Close)
	a := open(t, &holding{belongsTo: cluster, held: []string{"01a20000-0000-7000-8000-000000000001"}, holdsLocks: true}, srv.URL)
	for _, want := range []string{"0 wakes, 0 hazards", "1 wakes, 0 hazards", "1 wakes, 1 hazards"} {
		if err := a.Sweep(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%d wakes, %v hazards", wakes.Load(), testutil.ToFloat64(a.metrics.hazards)); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
