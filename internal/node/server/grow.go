package server

import (
	"context"
	"strconv"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func growBody(m *assentv1.GrowClusterRequest) (*rest.GrowBody, error) {
	return &rest.GrowBody{Shards: m.GetShards(), DryRun: m.GetDryRun()}, nil
}

func (s *Server) growCluster(ctx context.Context, _ params, b *rest.GrowBody) (wire.Growth, error) {
	return s.coordinator.GrowCluster(ctx, wire.GrowRequest(*b))
}

func (g *guard) GrowCluster(ctx context.Context, q wire.GrowRequest) (wire.Growth, error) {
	c, err := g.allow(ctx, "GrowCluster")
	if err != nil {
		return wire.Growth{}, err
	}
	growth, err := g.next.GrowCluster(c.all(ctx), q)
	if !q.DryRun {
		g.audit.action(c, strconv.Itoa(int(q.Shards)), "", err)
	}
	return growth, err
}

func growthJSON(g *wire.Growth) *rest.Growth {
	out := &rest.Growth{Shards: g.Shards, State: g.State}
	for _, c := range g.Changes {
		out.Changes = append(out.Changes, rest.GrowthChange(c))
	}
	return out
}

func growthProto(g *wire.Growth) *assentv1.GrowClusterResponse {
	out := &assentv1.GrowClusterResponse{Shards: g.Shards, State: string(g.State)}
	for _, c := range g.Changes {
		out.Changes = append(out.Changes, &assentv1.GrowthChange{Kind: c.Kind, Message: c.Message, Services: c.Services})
	}
	return out
}
