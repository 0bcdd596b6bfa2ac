package driver

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

func TestBrokersWithTheSameMarkersShareAWatermark(t *testing.T) {
	kafka := &txn.Service{Identity: "1", Broker: "kafka:1", OwnWatermark: true}
	for identity, shares := range map[string]bool{"1": true, "2": false, "": false} {
		other := &registryEntry{service: &txn.Service{Identity: identity, OwnWatermark: true}}
		if got := sharesWatermark(kafka, other); got != shares {
			t.Errorf("identity %q: shares = %t", identity, got)
		}
	}
}
