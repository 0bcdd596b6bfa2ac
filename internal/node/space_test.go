package node

import (
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

// A node that starts on a nearly full disk rejects new work while its log reclaims space.
func TestStartOnFullDiskRejectsNewWork(t *testing.T) {
	gaveBack := make(chan struct{})
	a := newAgencyWith(t, func(c *Config) {
		c.Log.MinFreeBytes = 1 << 60
		c.Node.LowSpace = func() bool {
			select {
			case <-gaveBack:
			case <-t.Context().Done():
			}
			return false
		}
	})
	booking := `{` + operations(book) + `}`
	a.refused("OVERLOADED", transactions, booking)
	a.called()

	close(gaveBack)
	a.await("false", func() any { return a.m.Driver.LowSpace() })
	if got := ask[rest.Transaction](a, transactions, booking); got.State != "committed" {
		t.Errorf("with room: %+v", got)
	}
}
