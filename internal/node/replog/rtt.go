package replog

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// rttSamples is the number of recent heartbeats from which the round-trip time is estimated. With the default
// election timeout, that many heartbeats span a second or two.
const rttSamples = 16

// rttEstimate measures the network's round trip to one member, as the duration of the fastest recent heartbeat. Heartbeats
// suit this purpose because a member responds to them without using its disk. The fastest heartbeat is the one that has
// waited least in queues.
type rttEstimate struct {
	mu      sync.Mutex
	samples []time.Duration // round-trip times of the latest heartbeats, oldest first; cleared when a heartbeat fails
}

func (e *rttEstimate) record(took time.Duration, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err != nil {
		e.samples = e.samples[:0]
		return
	}
	if len(e.samples) == rttSamples {
		e.samples = slices.Delete(e.samples, 0, 1)
	}
	e.samples = append(e.samples, took)
}

// roundTrip returns the shortest recent round-trip time, or 0 and false if the member does not respond.
func (e *rttEstimate) roundTrip() (time.Duration, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.samples) == 0 {
		return 0, false
	}
	return slices.Min(e.samples), true
}

func (t *transport) rtt(member raft.ServerID) *rttEstimate {
	d, _ := t.rtts.LoadOrStore(member, new(rttEstimate))
	return d.(*rttEstimate)
}

// heartbeat sends a heartbeat, and measures its round trip.
func (t *transport) heartbeat(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	began := time.Now()
	err := t.urgent.AppendEntries(id, target, args, resp)
	t.rtt(id).record(time.Since(began), err)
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
		} else if trip, ok := t.rtt(raft.ServerID(voter)).roundTrip(); ok {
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
