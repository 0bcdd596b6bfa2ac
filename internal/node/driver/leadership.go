package driver

import "github.com/assent-tx/assent/internal/core/shard"

// LeadershipChanged returns a channel that receives a value after this node has started or stopped leading a
// shard. Changes are coalesced, so the channel supports only one receiver.
func (d *Driver) LeadershipChanged() <-chan struct{} { return d.leadershipChanged }

func (d *Driver) signalLeadershipChange() {
	select {
	case d.leadershipChanged <- struct{}{}:
	default:
	}
}

// NewLeader announces that the given shard has a new leader. It notifies every other shard that this node leads, and
// does not block.
func (d *Driver) NewLeader(of uint32) {
	for _, r := range d.runners {
		if r.idx != of && r.health().Leading {
			r.post(&shard.NewLeader{Shard: of})
		}
	}
}
