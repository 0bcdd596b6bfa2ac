package server

import (
	"context"
	"strconv"

	"google.golang.org/protobuf/proto"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

type clusterService struct {
	assentv1.UnimplementedClusterServiceServer
	s *Server
}

func getCluster(s *Server, ctx context.Context, _ *request) (any, error) {
	return clusterAnswer(s.coordinator.Cluster(ctx))
}

func (v *clusterService) GetCluster(ctx context.Context, r *assentv1.GetClusterRequest) (*assentv1.Cluster, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	return clusterMessage(v.s.coordinator.Cluster(ctx))
}

func drainNode(s *Server, ctx context.Context, r *request) (any, error) {
	return setDraining(s, ctx, r, true)
}

func (v *clusterService) DrainNode(ctx context.Context, r *assentv1.DrainNodeRequest) (*assentv1.Cluster, error) {
	if err := checkNodeNamed(r, r.GetName()); err != nil {
		return nil, err
	}
	return clusterMessage(v.s.coordinator.DrainMember(ctx, r.GetName(), true))
}

func undrainNode(s *Server, ctx context.Context, r *request) (any, error) {
	return setDraining(s, ctx, r, false)
}

func (v *clusterService) UndrainNode(ctx context.Context, r *assentv1.UndrainNodeRequest) (*assentv1.Cluster, error) {
	if err := checkNodeNamed(r, r.GetName()); err != nil {
		return nil, err
	}
	return clusterMessage(v.s.coordinator.DrainMember(ctx, r.GetName(), false))
}

func setDraining(s *Server, ctx context.Context, r *request, draining bool) (any, error) {
	name := r.PathValue("name")
	if err := checkMemberName(name, "name"); err != nil {
		return nil, err
	}
	if err := r.decodeIfAny(&struct{}{}); err != nil {
		return nil, err
	}
	return clusterAnswer(s.coordinator.DrainMember(ctx, name, draining))
}

func removeNode(s *Server, ctx context.Context, r *request) (any, error) {
	name := r.PathValue("name")
	if err := checkMemberName(name, "name"); err != nil {
		return nil, err
	}
	return clusterAnswer(s.coordinator.RemoveMember(ctx, name))
}

func (v *clusterService) RemoveNode(ctx context.Context, r *assentv1.RemoveNodeRequest) (*assentv1.Cluster, error) {
	if err := checkNodeNamed(r, r.GetName()); err != nil {
		return nil, err
	}
	return clusterMessage(v.s.coordinator.RemoveMember(ctx, r.GetName()))
}

func setReplicas(s *Server, ctx context.Context, r *request) (any, error) {
	var b rest.ReplicasBody
	if err := r.decode(&b); err != nil {
		return nil, err
	}
	return clusterAnswer(s.coordinator.SetReplicas(ctx, int(b.Replicas)))
}

func (v *clusterService) SetReplicas(ctx context.Context, r *assentv1.SetReplicasRequest) (*assentv1.Cluster, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	return clusterMessage(v.s.coordinator.SetReplicas(ctx, int(r.GetReplicas())))
}

func transferShard(s *Server, ctx context.Context, r *request) (any, error) {
	text := r.PathValue("shard")
	shard, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return nil, reason.InField(reason.New(reason.InvalidField, "specify a shard number; GET /v1/cluster lists them", "%.40q is not a valid shard number", text), "shard")
	}
	var b rest.TransferBody
	if err := r.decodeIfAny(&b); err != nil {
		return nil, err
	}
	if b.To != "" {
		if err := checkMemberName(b.To, "to"); err != nil {
			return nil, err
		}
	}
	return clusterAnswer(s.coordinator.TransferShard(ctx, uint32(shard), b.To))
}

func (v *clusterService) TransferShard(ctx context.Context, r *assentv1.TransferShardRequest) (*assentv1.Cluster, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	if r.GetTo() != "" {
		if err := checkMemberName(r.GetTo(), "to"); err != nil {
			return nil, err
		}
	}
	return clusterMessage(v.s.coordinator.TransferShard(ctx, r.GetShard(), r.GetTo()))
}

func releaseCluster(s *Server, ctx context.Context, r *request) (any, error) {
	if err := r.decodeIfAny(&struct{}{}); err != nil {
		return nil, err
	}
	return clusterAnswer(s.coordinator.ReleaseCluster(ctx))
}

func (v *clusterService) ReleaseCluster(ctx context.Context, r *assentv1.ReleaseClusterRequest) (*assentv1.Cluster, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	return clusterMessage(v.s.coordinator.ReleaseCluster(ctx))
}

// maxMemberBytes bounds the name or id of a node.
const maxMemberBytes = 128

// checkMemberName rejects a string that cannot be the name or id of a node.
func checkMemberName(name, field string) error {
	if name == "" || len(name) > maxMemberBytes {
		return reason.InField(reason.New(reason.InvalidMember, "specify a node name or id, of 1 to "+strconv.Itoa(maxMemberBytes)+" bytes; GET /v1/cluster lists them",
			"%.40q is not a valid node name or id", name), field)
	}
	return nil
}

func checkNodeNamed(m proto.Message, name string) error {
	if err := noUnknown(m, "the request"); err != nil {
		return err
	}
	return checkMemberName(name, "name")
}

func clusterAnswer(c wire.Cluster, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return clusterJSON(&c), nil
}

func clusterMessage(c wire.Cluster, err error) (*assentv1.Cluster, error) {
	if err != nil {
		return nil, err
	}
	return clusterProto(&c), nil
}

func clusterJSON(c *wire.Cluster) *rest.Cluster {
	out := &rest.Cluster{
		Cluster: c.ID, Incarnation: c.Incarnation, Node: c.Node, Shards: uint32(len(c.Shards)), Replicas: uint32(c.Replicas), Held: c.Held,
		Nodes: make([]rest.ClusterNode, len(c.Members)), Placement: make([]rest.ShardPlacement, len(c.Shards)),
	}
	for i := range c.Members {
		m := &c.Members[i]
		out.Nodes[i] = rest.ClusterNode{ID: m.ID, Name: m.Name, Peer: m.Peer, HTTP: m.HTTP, GRPC: m.GRPC, State: m.State, Draining: m.Draining, Level: m.Level, UnreachableAt: m.UnreachableAt, Protection: m.Protection}
	}
	for i := range c.Shards {
		p := &c.Shards[i]
		out.Placement[i] = rest.ShardPlacement{Shard: p.Shard, Leader: p.Leader, Term: p.Term, Voters: list(p.Voters), Learners: list(p.Learners)}
	}
	return out
}

// list replaces nil with an empty slice, so that the JSON is never null.
func list(names []string) []string {
	if names == nil {
		return []string{}
	}
	return names
}

func clusterProto(c *wire.Cluster) *assentv1.Cluster {
	out := &assentv1.Cluster{Cluster: c.ID, Incarnation: c.Incarnation, Node: c.Node, Shards: uint32(len(c.Shards)), Replicas: uint32(c.Replicas), Held: c.Held}
	for i := range c.Members {
		m := &c.Members[i]
		out.Nodes = append(out.Nodes, &assentv1.ClusterNode{
			Id: m.ID, Name: m.Name, Peer: m.Peer, Http: m.HTTP, Grpc: m.GRPC, State: nodeStates.values[m.State], Draining: m.Draining, Level: m.Level, UnreachableAt: m.UnreachableAt, Protection: m.Protection,
		})
	}
	for i := range c.Shards {
		p := &c.Shards[i]
		out.Placement = append(out.Placement, &assentv1.ShardPlacement{Shard: p.Shard, Leader: p.Leader, Term: p.Term, Voters: p.Voters, Learners: p.Learners})
	}
	return out
}
