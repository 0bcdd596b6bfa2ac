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
	var obstacles []string
	for _, m := range v.Members {
		switch {
		case m.Gone:
		case !m.Up:
			obstacles = append(obstacles, nameOf(m.ID)+" is down")
		case m.Draining && slices.ContainsFunc(members, func(o wire.Member) bool { return o.ID == m.ID && o.Draining }):
			obstacles = append(obstacles, nameOf(m.ID)+" is drained")
		case m.Draining:
			obstacles = append(obstacles, nameOf(m.ID)+" is stopping or low on disk space")
		}
	}
	for i := range members {
		if m := &members[i]; m.Leaving && placement.RemovalStalls(v, m.ID) {
			m.RemovalObstacle = strings.Join(obstacles, " and ")
		}
	}
}
