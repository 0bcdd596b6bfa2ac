package transitions

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// runWithEvidence runs all cases, and then checks what the target reports for the search for lost commits.
func runWithEvidence(t *testing.T, target Target) {
	Run(t, target)
	r := &runner{Target: target, t: t}
	prepare, commit := call{kind: outcome.Prepare, stamp: usual, payload: r.Yes}, call{kind: outcome.Commit, stamp: usual}
	var branches []evidence.Branch
	for i, calls := range [][]call{
		{prepare, commit},
		{{kind: outcome.Prepare, stamp: usual, payload: r.Yes, onePhase: true}},
		{{kind: outcome.Prepare, stamp: usual, payload: r.No}},
		{},
		{prepare},
	} {
		branches = append(branches, evidence.Branch{Transaction: transactionID(1<<40+i, false), Branch: 1})
		for _, c := range calls {
			r.send(branches[i].Transaction, c)
		}
	}
	first := r.evidence(branches)
	r.send(branches[4].Transaction, commit)
	if want := []string{"committed", "committed", "rolled_back", "unknown", "prepared"}; !slices.Equal(first.Outcomes, want) {
		t.Errorf("outcomes = %q, want %q", first.Outcomes, want)
	}

	raised := evidence.Watermark{Shard: 0, Shards: 1, Below: branches[1].Transaction}
	for _, run := range []string{"another", first.Run} {
		r.post("commit", branches[1].Transaction, fmt.Sprintf(`"forgotten_below":%q,"verified_run":%q`, raised.Below, run))
	}
	report := r.evidence(branches)
	for end := time.Now().Add(time.Minute); report.Outcomes[0] != outcome.Unknown && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		report = r.evidence(branches)
	}
	if report.Run != first.Run || report.Outcomes[0] != outcome.Unknown || !slices.Contains(report.Watermarks, raised) {
		t.Errorf("report = %+v, want run %s, the first row deleted, and %+v", report, first.Run, raised)
	}
}

func (r *runner) evidence(branches []evidence.Branch) evidence.Report {
	request, err := json.Marshal(evidence.Request{Branches: branches})
	testkit.NoError(r.t, err)
	var response struct{ Verify evidence.Report }
	testkit.NoError(r.t, json.Unmarshal(r.post("status", watermark, `"verify":`+string(request)), &response))
	return response.Verify
}

func (r *runner) post(phase, id, members string) []byte {
	const format = `{"cluster":%q,"service":%q,"transaction":%q,"branch":1,"phase":%q,"term":9,"shard":0,"shards":1,%s}`
	request := testkit.LocalRequest(http.MethodPost, "/"+phase, strings.NewReader(fmt.Sprintf(format, Cluster, Service, id, phase, members)))
	request.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	r.Handler.ServeHTTP(w, request)
	if w.Code != http.StatusOK {
		r.t.Fatalf("%s: %d %s", phase, w.Code, w.Body)
	}
	return w.Body.Bytes()
}
