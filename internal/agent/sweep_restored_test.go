package agent

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
)

func TestSweepReportsBranchOfRestoredTransaction(t *testing.T) {
	for _, state := range []string{"aborting", "aborted"} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"cluster":%q,"state":%q,"restored":true}`, cluster, state)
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
