package server

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// led has no shard without a leader, so a snapshot reads its lists.
type led struct{ *indiscreet }

func (led) Cluster(context.Context) (wire.Cluster, error) { return wire.Cluster{}, nil }

func TestFindingsAreRedactedByRole(t *testing.T) {
	f := newIndiscreet()
	f.s.Health.Failures, f.s.Health.LastError, f.t.Branches[0].Hazard = 2, "status 502: "+canary, "unknown"
	f.t.Restored = false // the finding about restored transactions quotes no service
	s := newWithLogins(t, led{f}, Logins{})
	for _, who := range []string{"read", "read-data", "operate", "read-data"} { // all share one snapshot
		got := s.expect(t, 200, who, "GET /v1/findings", "")
		if strings.Contains(got, canary) != (who == "read-data") || !strings.Contains(got, "status 502") || !strings.Contains(got, "status 500") {
			t.Errorf("%s: %s", who, got)
		}
	}
	if all := fmt.Sprint(s.coordinator.snapshots.Get().Redacted(func(_, _ string) string { return "" })); strings.Contains(all, canary) {
		t.Errorf("the redacted snapshot contains the canary: %s", all)
	}
	if _, err := s.coordinator.Snapshot(t.Context()); err == nil {
		t.Error("a page gets a snapshot without a login")
	}
}
