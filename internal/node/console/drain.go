package console

import (
	"context"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// successors returns the members that can take over as the shard's leader.
func successors(c *wire.Cluster, s *wire.ShardReplicas) []wire.Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m wire.Member) bool {
		return m.State != wire.MemberUp || m.Leaving || m.Draining || m.ID == s.Leader || !slices.Contains(s.Voters, m.ID)
	})
}

// nodeLoad is a member with counts of the shards in which it votes (replicas) and of those that it leads
// (movable and pinned).
type nodeLoad struct {
	wire.Member
	replicas, movable, pinned int // a movable shard has a successor, a pinned one has none
	needed                    int // shards that have no quorum without it
	stopWarning               string
	afterRemoval              wire.Forecast
}

// queriedNode returns the node that a form is about. The query may have its name, which is then replaced by its id.
func (v *pageRequest) queriedNode(ctx context.Context) (nodeLoad, error) {
	c, err := v.api.Cluster(ctx)
	if err != nil {
		return nodeLoad{}, err
	}
	node := v.Query.Get("node")
	name, _, isID := strings.Cut(node, "@")
	at := slices.IndexFunc(c.Members, func(m wire.Member) bool { return m.Name == node || m.ID == node })
	switch {
	case at < 0 && isID:
		return nodeLoad{}, v.gone("node", name, slices.ContainsFunc(c.Members, func(m wire.Member) bool { return m.Name == name }))
	case at < 0:
		return nodeLoad{}, reason.New(reason.UnknownMember, "choose one on the Cluster page", "the cluster has no node %.80q", node)
	}
	n := nodeLoad{Member: c.Members[at]}
	v.Query.Set("node", n.ID)
	n.needed, n.stopWarning = c.ShardsThatNeed(n.ID), c.StopWarning(n.ID)
	n.afterRemoval = c.ForecastRemoval(n.ID)
	for _, s := range c.Shards {
		if slices.Contains(s.Voters, n.ID) {
			n.replicas++
		}
		switch {
		case s.Leader != n.ID:
		case len(successors(&c, &s)) > 0:
			n.movable++
		default:
			n.pinned++
		}
	}
	return n, nil
}

func previewDrain(ctx context.Context, v *pageRequest) (view, error) {
	n, err := v.queriedNode(ctx)
	if n.Draining {
		return nothingToDo("Drain "+n.Name, "It is already drained. %s", n.stopWarning)
	}
	f := &form{Lead: "A drained node leads no shards, so you can stop it without interrupting service.", Button: "Drain " + n.Name}
	if n.stopWarning != "" {
		f.Lead, f.Warning = "A drained node leads no shards, but it still votes.", n.stopWarning
	}
	f.Effects = []effect{countedEffect(n.movable, "shard gets", "shards get", "a new leader. Open transactions continue.")}
	f.add(countedEffect(n.needed, "shard stops", "shards stop", "if you stop the node.").withWarning())
	f.add(countedEffect(n.pinned, "shard has", "shards have", "no other node that could lead now.").withWarning())
	f.add(countedEffect(n.replicas, "replica stays", "replicas stay", "on the node. It gets no new ones."))
	return view{Title: f.Button, Data: f}, err
}

func previewUndrain(ctx context.Context, v *pageRequest) (view, error) {
	n, err := v.queriedNode(ctx)
	switch {
	case n.Leaving:
		return nothingToDo("Undrain "+n.Name, "It is being removed. You can cancel that on the Cluster page.")
	case err == nil && !n.Draining:
		return nothingToDo("Undrain "+n.Name, "It is not drained.")
	}
	f := &form{Lead: "The node takes its share of the work again.", Button: "Undrain " + n.Name}
	f.Effects = []effect{countedEffect(n.replicas, "shard", "shards", "may be led by it again.")}
	return view{Title: f.Button, Data: f}, err
}

func drain(ctx context.Context, v *pageRequest) (flash, error) {
	return v.setDraining(ctx, true, " is drained.", "undrain")
}

func undrain(ctx context.Context, v *pageRequest) (flash, error) {
	return v.setDraining(ctx, false, " is no longer drained.", "drain")
}

func (v *pageRequest) setDraining(ctx context.Context, draining bool, message, undo string) (flash, error) {
	n, err := v.queriedNode(ctx)
	if err != nil {
		return flash{}, err
	}
	if n.Leaving && !draining { // the request would also cancel the removal
		return flash{}, &staleFormError{text: n.Name + " is now being removed."}
	}
	after, err := v.api.DrainMember(ctx, n.ID, draining)
	return flash{
		Text: n.Name + message, More: after.Warning, Critical: after.Warning != "",
		Undo: link(undo, "node", n.ID, "back", v.Back()),
	}, err
}
