package cluster

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/cluster/placement"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// explainRemovals sets the RemovalObstacle of each member whose removal waits for other members.
func (c *Cluster) explainRemovals(r *running, members []wire.Member) {
	if !slices.ContainsFunc(members, func(m wire.Member) bool { return m.Leaving }) {
		return
	}
	v, _, complete := c.view(r)
	if !complete { // a shard has no leader, which is the greater problem
		return
	}
	for i := range members {
		m := &members[i]
		if !m.Leaving {
			continue
		}
		var causes []string
		for _, o := range placement.RemovalObstacles(v, m.ID) {
			causes, m.RemovalWaitsFor = append(causes, whyUnavailable(o, members)), append(m.RemovalWaitsFor, o.ID)
		}
		m.RemovalObstacle = strings.Join(causes, " and ")
	}
}

func whyUnavailable(m placement.Member, members []wire.Member) string {
	switch {
	case !m.Up:
		return nameOf(m.ID) + " is down"
	case slices.ContainsFunc(members, func(o wire.Member) bool { return o.ID == m.ID && o.Draining }):
		return nameOf(m.ID) + " is drained"
	}
	return nameOf(m.ID) + " is stopping or low on disk space"
}
