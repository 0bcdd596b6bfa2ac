package flow

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/failure"
)

func TestProbesAreAtMostEightSecondsApart(t *testing.T) {
	const hour = 3600 * second
	var h Health
	h.Failed(1, failure.Silent, "refused")
	h.Failed(hour, failure.Silent, "refused")
	h.Probe(hour)
	if !h.Down() || !h.Avoided(hour+8*second-1) || h.Avoided(hour+8*second) {
		t.Errorf("after an hour of failures: %+v", h)
	}
	h.Responded(hour + 1)
	if h.Failing() || h.Avoided(hour+1) {
		t.Errorf("after a response: %+v", h)
	}
}

func TestOneFailureIsNoOutage(t *testing.T) {
	var h Health
	if h.Failed(1, failure.Silent, "refused"); h.Down() || !h.DownSince(1+OutageUs) {
		t.Errorf("%+v", h)
	}
}
