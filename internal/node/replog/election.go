package replog

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// This file gives an election the time that slow disks need; see "Slow disks" in DESIGN.md. Whatever the disks'
// speed, a follower waits Config.ElectionTimeoutMs for a silent leader.

const (
	// writesPerVote counts the synced writes of one vote: the new term, and then the vote itself.
	writesPerVote = 2
	// writesPerElection counts the candidate's own vote, then another voter's, and one write as a margin.
	writesPerElection = 2*writesPerVote + 1
	// writeSamples spans a few elections, and yet lets a busy group forget an outlier within milliseconds.
	writeSamples = 8
	// maxElectionWait caps the scaled election timeout, and the wait for one vote.
	maxElectionWait = 20 * time.Second
)

// writeTimes holds the durations of a group's latest synced writes.
type writeTimes struct {
	mu      sync.Mutex
	samples [writeSamples]time.Duration
	next    int
	applied time.Duration // the election timeout that last followed from samples
}

// observeWrite records the duration of a synced write, and scales the election timeout with the slowest recent write.
func (g *group) observeWrite(took time.Duration) {
	if !g.store.running.Load() {
		return // g.raft is not set yet
	}
	w := &g.writeTimes
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples[w.next] = took
	w.next = (w.next + 1) % writeSamples
	needed := min(writesPerElection*slices.Max(w.samples[:]), maxElectionWait)
	timeout := max(needed, g.log.cfg.electionTimeout())
	if timeout == w.applied {
		return
	}
	w.applied = timeout
	// The library requires at least the heartbeat timeout, which disableElections may have raised.
	err := g.reload(func(rc *raft.ReloadableConfig) { rc.ElectionTimeout = max(timeout, rc.HeartbeatTimeout) })
	if err != nil {
		g.log.cfg.Logger.Error("failed to change the election timeout", "shard", g.shard, "error", err)
	}
}

// deniesPreVotes reports whether this node is a candidate that is writing its own term or vote to a slow disk. The other
// voters do not know of its election yet, and their timers expire meanwhile. The library would grant their pre-votes
// after the write, which splits the vote.
//
// The denial must end with the write. A voter with a longer log may need the pre-vote to reach this node's term.
func (g *group) deniesPreVotes() bool {
	return g.scaledTimeout() > 0 && g.isCandidate() && g.store.writing.Load() != 0
}

// scaledTimeout returns the election timeout if slow writes have raised it, and otherwise 0.
func (g *group) scaledTimeout() time.Duration {
	w := &g.writeTimes
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.applied <= g.log.cfg.electionTimeout() {
		return 0
	}
	return w.applied
}

// electionTransport waits for the votes of members with slow disks.
type electionTransport struct {
	*heartbeatTransport
	group *group
}

// RequestPreVote implements raft.WithPreVote. The library asks once per election timeout. If that timeout is scaled,
// RequestPreVote keeps asking at the configured pace: a pre-vote writes nothing, so a slow write must not delay the next.
func (t electionTransport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	g := t.group
	roundEnd := time.Now().Add(2 * g.scaledTimeout()) // the library's timer is random, up to twice the timeout
	for {
		err := t.transport.RequestPreVote(id, target, args, resp)
		settled := err == nil && (resp.Granted || resp.Term > args.Term)
		if settled || !time.Now().Before(roundEnd) {
			return err
		}
		pause := g.log.cfg.electionTimeout()
		select {
		case <-time.After(pause + rand.N(pause)):
		case <-g.log.closing:
			return err
		}
		if !g.isCandidate() || g.raft.CurrentTerm() >= args.Term {
			return err
		}
	}
}

// RequestVote implements raft.Transport. It repeats a request that timed out, for as long as the vote may be needed.
// That is safe, because a voter stores one vote per term. One long timeout would instead delay a shutdown, for which
// the library awaits all requests.
func (t electionTransport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	began := time.Now()
	for {
		sent := time.Now()
		err := t.transport.RequestVote(id, target, args, resp)
		if !t.group.isCandidate() {
			return err
		}
		if err == nil {
			// The voter's disk may be much slower than this node's.
			t.group.observeWrite(time.Since(began) / writesPerVote)
			return nil
		}
		if timedOut := time.Since(sent) >= peerTimeout; !timedOut || time.Since(began) >= maxElectionWait {
			return err
		}
	}
}

func (g *group) isCandidate() bool { return g.store.running.Load() && g.raft.State() == raft.Candidate }
