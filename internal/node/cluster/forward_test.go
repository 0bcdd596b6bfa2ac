package cluster

import (
	"errors"
	"testing"

	"github.com/assent-tx/assent/internal/node/cluster/peer"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestUnverifiedPeersAreNotTrusted(t *testing.T) {
	for _, verified := range []bool{true, false} {
		c := New(Config{VerifiedPeers: verified})
		for _, name := range []string{"rollback", "relay"} {
			_, err := c.Handlers()[name](t.Context(), peer.Caller{Member: "n2@1"}, encode(callRequest[string]{Caller: wire.Caller{Name: "ops"}}))
			if errors.Is(err, errUnverified) != verified {
				t.Errorf("%s, certificates needed: %t: %v", name, verified, err)
			}
		}
		c.Close()
	}
}
