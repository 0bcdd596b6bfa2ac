package cluster

import (
	"testing"
	"time"
)

// A node that has just joined is heard before it is asked, and has had no time to answer.
func TestSilent(t *testing.T) {
	now := time.Now()
	long := now.Add(-2 * time.Hour)
	for name, c := range map[string]struct {
		h    *peerState
		want bool
	}{
		"unknown":          {nil, false},
		"not asked yet":    {&peerState{at: now}, false},
		"just asked":       {&peerState{at: now, firstPolled: now}, false},
		"answers":          {&peerState{firstPolled: long, reached: now}, false},
		"never answered":   {&peerState{at: now, firstPolled: long}, true},
		"answered earlier": {&peerState{firstPolled: long, reached: long}, true},
	} {
		if got := c.h.silent(time.Hour); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
