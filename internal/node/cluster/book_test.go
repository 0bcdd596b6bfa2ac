package cluster

import (
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

// An older node does not advertise its address, and may connect from a new host.
func TestOlderNodeIsFoundAtItsNewHost(t *testing.T) {
	c := New(Config{})
	defer c.Close()
	c.addresses.put([]*txn.Member{{ID: "n2@2", Name: "n2", Peer: "10.0.0.2:7072"}})
	for _, host := range []string{"", "10.0.0.2"} {
		if c.addresses.addSourceHost("n2@2", host); !slices.Equal(c.Addresses("n2@2"), []string{"10.0.0.2:7072"}) {
			t.Error(host, c.Addresses("n2@2"))
		}
	}
	if c.addresses.addSourceHost("n2@2", "10.0.0.5"); !slices.Equal(c.Addresses("n2@2"), []string{"10.0.0.5:7072", "10.0.0.2:7072"}) {
		t.Error(c.Addresses("n2@2"))
	}
}
