//go:build integration

package cluster_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A node leaves the registry before the shards that it leads. It must not report its removal
// until it has left them all, because a shard with two voters needs both.
func TestNodeReportsRemovalAfterLeavingAllShards(t *testing.T) {
	const shards = 8
	w := newWorld(t, shards)
	w.found("n1", "n2", "n3")
	for range 2 {
		stays := w.leader(0)
		gone := w.other(stays)
		w.await("the removal begins", func() bool {
			_, err := stays.RemoveMember(t.Context(), gone.name)
			return err == nil
		})
		w.await("the node reports its removal", func() bool {
			v, err := gone.Cluster(t.Context())
			unlisted := err == nil && !slices.ContainsFunc(v.Members, func(m wire.Member) bool { return m.Name == gone.name })
			return unlisted || strings.Contains(gone.Health().Message, "stop it")
		})
		for of := range uint32(shards) {
			for _, m := range w.leader(of).Log.Group(of).Members() {
				if strings.HasPrefix(m.Member, gone.name+"@") {
					t.Fatalf("%s is still a member of shard %d", gone.name, of)
				}
			}
		}
		gone.stop()
	}
}
