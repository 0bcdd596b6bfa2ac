package replog

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// distanceSamples is the number of recent heartbeats from which the round-trip time is estimated. With the default
// election timeout, that many heartbeats span a second or two.
const distanceSamples = 16

// distance measures the network's round trip to one member, as the duration of the fastest recent heartbeat. Heartbeats
// suit this purpose because a member responds to them without using its disk. The fastest heartbeat is the one that has
// waited least in queues.
type distance struct {
	mu      sync.Mutex
	samples []time.Duration // round-trip times of the latest heartbeats, oldest first; cleared when a heartbeat fails
}

func (d *distance) record(took time.Duration, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil {
		d.samples = d.samples[:0]
		return
	}
	if len(d.samples) == distanceSamples {
		d.samples = slices.Delete(d.samples, 0, 1)
	}
	d.samples = append(d.samples, took)
}

// roundTrip returns the shortest recent round-trip time, or 0 and false if the member does not respond.
func (d *distance) roundTrip() (time.Duration, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.samples) == 0 {
		return 0, false
	}
	return slices.Min(d.samples), true
}

func (t *transport) distance(member raft.ServerID) *distance {
	d, _ := t.distances.LoadOrStore(member, new(distance))
	return d.(*distance)
}

// heartbeat sends a heartbeat, and measures its round trip.
func (t *transport) heartbeat(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	began := time.Now()
	err := t.urgent.AppendEntries(id, target, args, resp)
	t.distance(id).record(time.Since(began), err)
	return err
}

// RoundTrip implements Group.
func (g *group) RoundTrip() time.Duration { return g.transport.quorumRoundTrip(g.voters()) }

// quorumRoundTrip returns the round-trip time within which a quorum of voters responds, or 0 if no quorum responds.
// This node's own time is 0. For example, if the two other voters are 1 ms and 30 ms away, the result is 1 ms.
func (t *transport) quorumRoundTrip(voters []string) time.Duration {
	var trips []time.Duration
	for _, voter := range voters {
		if voter == string(t.self) {
			trips = append(trips, 0)
		} else if trip, ok := t.distance(raft.ServerID(voter)).roundTrip(); ok {
			trips = append(trips, trip)
		}
	}
	quorum := len(voters)/2 + 1
	if len(trips) < quorum {
		return 0
	}
	slices.Sort(trips)
	return trips[quorum-1]
}
