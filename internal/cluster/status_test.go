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
		h    *heard
		want bool
	}{
		"unknown":          {nil, false},
		"not asked yet":    {&heard{at: now}, false},
		"just asked":       {&heard{at: now, firstAsked: now}, false},
		"answers":          {&heard{firstAsked: long, reached: now}, false},
		"never answered":   {&heard{at: now, firstAsked: long}, true},
		"answered earlier": {&heard{firstAsked: long, reached: long}, true},
	} {
		if got := c.h.silent(time.Hour); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
