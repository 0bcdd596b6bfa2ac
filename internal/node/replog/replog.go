// Package replog provides durable, replicated logs of opaque entries. Each shard has one Raft group. All groups of a
// node share one database, so that concurrent appends share one fsync. In this package, "the database" is that Pebble
// instance, and "the Raft library" is hashicorp/raft.
//
//	Propose -> group commit, replicate, fsync -> Machine.Apply, in the same order on every replica
//
// The stream of applied entries is the only source of truth. A proposal's result provides backpressure and errors, but
// is never needed to learn whether the entry was committed.
//
// To "fail the log" means to stop all groups permanently after a fatal error, such as a failed write (Log.fail).
package replog

import (
	"errors"
	"io"
	"net"
	"time"
)

// Errors from proposals, membership changes and leadership transfers.
var (
	// ErrNotAppended means that the entry is not in the log and never will be.
	ErrNotAppended = errors.New("not appended")
	// ErrUnknown means that the entry may or may not be committed, now or later. The caller can find out only by
	// watching the entries that are applied.
	ErrUnknown = errors.New("outcome of the append unknown")
	// ErrNotTaken means that the target of a leadership transfer did not take over.
	ErrNotTaken = errors.New("leadership was not transferred")
	// ErrClosed means that the log was closed. A proposal made earlier may still have been appended.
	ErrClosed = errors.New("log closed")
)

// Entry is one committed entry.
type Entry struct {
	Index uint64
	Term  uint64 // the Raft term of the leader that appended the entry
	Data  []byte // valid during Apply only
}

// Machine is the state machine that consumes a group's committed entries. Its methods are called in order,
// from a single goroutine of the group.
type Machine interface {
	// Apply must not return until the entries are applied, because the next snapshot is labeled with the index of the
	// last entry. An error means that this replica cannot continue, for example because of an unknown record or a
	// broken invariant. An error ends the process.
	Apply(entries []Entry) error
	// Snapshot captures the state after the entries applied so far, and must return quickly. Persist writes the
	// captured state later, concurrently with further Apply calls. Snapshot may return ErrKeepSnapshot.
	Snapshot() (Snapshot, error)
	// Restore replaces the machine's state with a snapshot's state. Restore may discard the old state before it reads
	// the snapshot, because neither Apply nor Snapshot is called after Restore has failed.
	Restore(r io.Reader) error
}

// Snapshot is a point-in-time copy of a Machine's state.
type Snapshot interface {
	Persist(w io.Writer) error // called at most once
	Release()                  // called once, when the snapshot is no longer needed
}

// Leadership reports that this node has gained or lost the leadership of a group. If Leading is set, Term is the Raft
// term in which this node leads. Several changes may be coalesced into one report, so the receiver has proof of its
// leadership only once it has applied an entry of Term.
type Leadership struct {
	Leading bool
	Term    uint64
}

// Group is the log of one shard on this node.
type Group interface {
	// Propose appends data, which must not be modified afterwards. Propose may block while too many proposals are in
	// flight, so callers propose from a dedicated goroutine, in order.
	//
	// done is called exactly once, on another goroutine: with nil once the entry is applied locally, or with an error
	// that wraps ErrNotAppended, ErrUnknown or ErrClosed. done must return quickly and must not propose, because the
	// next proposal's callback waits until done has returned.
	Propose(data []byte, done func(error))
	// Leadership returns a channel of leadership changes that holds only the latest value.
	Leadership() <-chan Leadership
	// Leader returns the member id of the leader, or "" if this node knows of none. It is only a hint,
	// since that leader may have been replaced.
	Leader() string
	// Members returns the group's members as known to this node. The list is empty if this node has no replica of the
	// shard.
	Members() []Replica
	// RoundTrip returns the network round-trip time from the leader to the nearest quorum of voters, excluding disk
	// latency. The result is 0 if this node is the only voter, or if no quorum responds to this node's heartbeats.
	RoundTrip() time.Duration
	// Stats returns this group's statistics since startup.
	Stats() Stats

	MembershipChanger
}

// MembershipChanger changes a group's members and its leader.
type MembershipChanger interface {
	// AddLearner adds a member that receives the log but does not vote. Promote turns a learner into a voter, Demote
	// turns a voter into a learner, and Remove removes a member. Transfer transfers leadership to a voter.
	//
	// These methods succeed only on the leader, and are safe to repeat. They return when the change is committed or,
	// for Transfer, has begun. Errors wrap ErrNotAppended or ErrUnknown, or ErrNotTaken if the target of a Transfer did
	// not take over. After a failed transfer, further transfers to the same target fail immediately for 10 s. Otherwise
	// each attempt would make the Raft library reject proposals while it waits for its replication goroutines.
	AddLearner(member string) error
	Promote(member string) error
	Demote(member string) error
	Remove(member string) error
	Transfer(to string) error
}

// Replica is a member of a group.
type Replica struct {
	Member string `json:"Member"`
	Voter  bool   `json:"Voter"`
}

// Network connects the groups of this node with those of other nodes.
type Network interface {
	// Listener accepts the connections that other nodes dial for the shard.
	Listener(shard uint32) net.Listener
	// Dial connects to a member's shard.
	Dial(member string, shard uint32, timeout time.Duration) (net.Conn, error)
}

// Stats counts a group's work since start.
type Stats struct {
	Appends       uint64 // entries appended by this node's proposals
	AppendedBytes uint64
	Fsyncs        uint64 // synced writes of the shared database (all groups)
	Snapshots     uint64
	FirstIndex    uint64
	LastIndex     uint64
	StartIndex    uint64 // LastIndex when the log was opened
	AppliedIndex  uint64
	SnapshotIndex uint64
	// ReplayIndex is the last entry that the Machine had yet to apply when the log was opened, or 0 if there was none.
	// Unlike StartIndex, it leaves out Raft's own entries, which the Machine never sees.
	ReplayIndex uint64
}
