//go:build integration

package cluster_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
)

// withoutStreams makes a node accept one connection for each shard, as older versions do.
func withoutStreams(cfg *node.Config) { cfg.Port.NoStreams = true }

// Transactions across shards commit while the nodes are downgraded and upgraded again, one at a time.
func TestPeersWithAndWithoutStreamsInteroperate(t *testing.T) {
	w := newWorld(t, 3)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	account := 0
	for _, step := range []struct {
		member int
		change func(*node.Config)
	}{{0, withoutStreams}, {1, withoutStreams}, {0, nil}} {
		m := w.members[step.member]
		m.stop()
		m.change = step.change
		if err := m.start(3, nil, ""); err != nil {
			t.Fatal(err)
		}
		w.await("the node is ready", func() bool { return m.Health().Ready })
		for _, at := range w.members {
			for range 3 {
				account = account%9 + 1
				w.submit(at, transfer(driver.NewID().String(), account, account, 1))
			}
		}
	}
	for _, m := range w.members {
		if s := m.Port.StreamStats(); s.Frames == 0 || s.Invalid > 0 {
			t.Errorf("%s: stream stats = %+v, want some frames and no invalid ones", m.name, s)
		}
	}
}
