package cluster

import (
	"testing"
	"time"
)

// A node that has just joined contacts its peers before they poll it. It must not count as
// silent until it has had time to respond.
func TestNewPeerIsNotReportedSilentPrematurely(t *testing.T) {
	now := time.Now()
	long := now.Add(-2 * time.Hour)
	for name, c := range map[string]struct {
		h    *peerState
		want bool
	}{
		"unknown":            {nil, false},
		"not polled yet":     {&peerState{at: now}, false},
		"just polled":        {&peerState{at: now, firstPolled: now}, false},
		"responding":         {&peerState{firstPolled: long, reached: now}, false},
		"never responded":    {&peerState{at: now, firstPolled: long}, true},
		"stopped responding": {&peerState{firstPolled: long, reached: long}, true},
	} {
		if got := c.h.silent(time.Hour); got != c.want {
			t.Errorf("%s: silent = %v", name, got)
		}
	}
}
