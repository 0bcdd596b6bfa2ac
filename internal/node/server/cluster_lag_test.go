package server

import (
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestBothProtocolsListLaggingVoters(t *testing.T) {
	c := &wire.Cluster{Shards: []wire.ShardReplicas{{}, {Shard: 1, Lagging: []wire.LaggingVoter{{Member: "n2@2", Entries: 7, Lag: time.Minute}}}}}
	want := rest.LaggingVoter{Member: "n2@2", Entries: 7, Seconds: 60}
	if got := clusterJSON(c).Placement; got[0].Lagging != nil || !slices.Equal(got[1].Lagging, []rest.LaggingVoter{want}) {
		t.Errorf("REST: %+v", got)
	}
	got := clusterProto(c).GetPlacement()[1].GetLagging()
	if len(got) != 1 || got[0].GetMember() != want.Member || got[0].GetEntries() != want.Entries || got[0].GetSeconds() != want.Seconds {
		t.Errorf("gRPC: %v", got)
	}
}
