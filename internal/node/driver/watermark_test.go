package driver_test

import (
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The service named "dead" has no identity, and never acknowledges a commit.
func TestOwnWatermarkWaitsOnlyForItsOwnWork(t *testing.T) {
	s := start(t, func(c *shard.Config) { c.RetainedTransactions, c.ForgetBatch, c.ForgetCheckIntervalUs = 1, 1, 1000 })
	services := map[string]*teller{"dead": {}, "own": {}, "released": {}, "mixed": {}}
	for _, spec := range []wire.ServiceSpec{
		{Name: "dead"},
		{Name: "own", Identity: "1", OwnWatermark: true},
		{Name: "released", Identity: "1"},
		{Name: "mixed", Identity: "2", Instance: "old"},
		{Name: "mixed", Identity: "2", Instance: "new", OwnWatermark: true},
	} {
		srv := httptest.NewServer(services[spec.Name])
		t.Cleanup(srv.Close)
		spec.PrepareURL, spec.CommitURL, spec.RollbackURL = srv.URL, srv.URL, srv.URL
		if _, err := s.driver.PutService(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
	}
	began, ago := time.Now(), 40*time.Second
	submit := func(names ...string) string {
		ago -= 10 * time.Millisecond
		sub := wire.Submission{ID: driver.NewIDAt(began.Add(-ago)).String()}
		for _, name := range names {
			sub.Operations = append(sub.Operations, op(name, "k"+strconv.FormatInt(int64(ago), 10)))
		}
		return s.submit(sub).ID
	}
	held := func(name string) wire.HeldCleanup {
		uses, err := s.driver.OpenAt(t.Context(), 0, []string{name})
		if err != nil {
			t.Fatal(err)
		}
		return uses[0].Health.Cleanup
	}

	services["dead"].stuck.Store(true)
	stuck := submit("dead")
	testkit.Await(s.t, "each watermark passes the stuck transaction, or is reported as held", func() bool {
		submit("own", "released", "mixed")
		settled := func(name string) bool { return *services[name].below.Load() > stuck || held(name).Lag > 0 }
		return settled("own") && settled("released")
	})
	for _, name := range []string{"released", "mixed"} {
		if below := *services[name].below.Load(); below > stuck {
			t.Fatalf("%s received forgotten_below %s, but %s is open", name, below, stuck)
		}
	}
	if h := held("released"); h.Transaction != stuck || h.WaitsAt != "dead" || h.RecordsPerDay == 0 {
		t.Errorf("held clean-up = %+v, want growth behind %s at dead", h, stuck)
	}
	if h := held("own"); h != (wire.HeldCleanup{}) {
		t.Fatalf("a clean-up that proceeds is reported as %+v", h)
	}

	services["own"].stuck.Store(true)
	ownStuck := submit("own")
	testkit.Await(s.t, "its own work holds a service back", func() bool {
		submit("own")
		submit("released")
		return held("own").WaitsAt == "own"
	})
	if below := *services["own"].below.Load(); below > ownStuck {
		t.Errorf("forgotten_below = %s, but the service has not acknowledged %s", below, ownStuck)
	}

	services["own"].stuck.Store(false)
	services["dead"].stuck.Store(false)
	testkit.Await(s.t, "nothing is held", func() bool {
		submit("own", "released")
		return held("own").Lag+held("released").Lag == 0
	})
}

// The service has no status URL, so no search for lost commits changes its run.
func TestPausedCleanupIsReportedAsHeld(t *testing.T) {
	s := start(t, func(*shard.Config) {})
	srv := httptest.NewServer(&teller{})
	t.Cleanup(srv.Close)
	spec := wire.ServiceSpec{Name: "bank", Identity: "1", PrepareURL: srv.URL, CommitURL: srv.URL, RollbackURL: srv.URL}
	testkit.Value(s.driver.PutService(t.Context(), spec))(t)
	for _, c := range []struct {
		run     string
		records int // after two more transactions
	}{{"run", 0}, {"paused-run", 2}, {txn.NoRun, 4}, {"run", 0}, {"paused-run", 2}} {
		testkit.NoError(t, s.driver.SetVerifiedRun(t.Context(), "bank", c.run))
		for range 2 {
			s.submit(wire.Submission{Operations: []wire.Operation{op("bank", "k")}})
		}
		held := testkit.Value(s.driver.OpenAt(t.Context(), 0, []string{"bank"}))(t)[0].Health.Cleanup
		if paused := held.Lag > 0 && held.WaitsAt == "bank" && held.RecordsPerDay > 0; paused != (c.records > 0) || held.Records != c.records {
			t.Errorf("with the run %q, the held clean-up is %+v, want %d records", c.run, held, c.records)
		}
	}
}
