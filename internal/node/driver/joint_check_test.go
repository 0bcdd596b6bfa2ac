package driver_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A rejected probe stops an application's joint commits. A node that has just started must not cause that.
func TestStaleRegistryRejectsNoProbe(t *testing.T) {
	s, arrive := behind(t)
	probe := func(service string, ruling localcommit.Ruling, cause joint.Cause) {
		t.Helper()
		q := wire.OrphanQuery{ID: driver.NewID().String(), DecidedBy: service, Identity: "e", Probe: true}
		if check, err := s.driver.CheckOrphan(t.Context(), q); err != nil || check.Ruling != ruling || check.Joint != cause {
			t.Errorf("the probe of %s = %+v, %v; want %s, %s", service, check, err, ruling, cause)
		}
	}
	probe("a", localcommit.MustWait, joint.Silent)
	probe("gone", localcommit.NoRuling, joint.Unregistered)
	arrive("a")
	probe("a", localcommit.NoRuling, joint.Unregistered) // it is no agent
}
