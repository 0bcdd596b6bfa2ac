package agent

import (
	"context"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// undated lists a branch as MySQL does if the branch is rolled back between XA RECOVER and the lookup of its row.
type undated struct{ *holding }

func (undated) InDoubt(context.Context, string, uint32, int) ([]participant.InDoubt, error) {
	return []participant.InDoubt{{Transaction: "01a20000-0000-7000-8000-000000000001", Branch: 1}}, nil
}

func TestSweepReportsNoAgeForAnUndatedBranch(t *testing.T) {
	srv := httptest.NewServer(&fakeCoordinator{})
	t.Cleanup(srv.Close)
	h := &holding{belongsTo: cluster}
	a := open(t, h, srv.URL)
	a.db = undated{h}
	testkit.NoError(t, a.Sweep(t.Context()))
	if oldest := testutil.ToFloat64(a.metrics.oldest); oldest != 0 || len(a.warned) != 0 {
		t.Errorf("the oldest branch is %.0f s old, with %d warnings; want no age and no warning", oldest, len(a.warned))
	}
	if len(a.suspect) != 1 {
		t.Error("the branch is not suspect, so it would never be ended if it stayed prepared")
	}
}
