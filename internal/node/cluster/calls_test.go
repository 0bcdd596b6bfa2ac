package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestLeaderLeavesTimeForItsResponse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for timeout, margin := range map[time.Duration]time.Duration{
			time.Second: 100 * time.Millisecond,
			time.Minute: 250 * time.Millisecond,
		} {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			if got := time.Until(new(Cluster).leaderWaitEnd(ctx)); got != timeout-margin {
				t.Errorf("with a timeout of %v, the leader waits %v, want %v", timeout, got, timeout-margin)
			}
			cancel()
		}
	})
}
