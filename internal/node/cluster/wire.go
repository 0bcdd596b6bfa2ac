package cluster

import (
	"encoding/json"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file defines the messages between nodes. A request is wrapped in a callRequest and its response in a
// callResponse. The payload is a type from this file, forward.go or internal/protocol/wire, whose package comment states the
// rules for all of them.

// callRequest is a request between nodes.
type callRequest[Q any] struct {
	Shard   uint32      `json:"shard"`
	Request Q           `json:"request"`
	Caller  wire.Caller `json:"caller,omitzero"`
}

// callResponse is a response between nodes.
type callResponse[A any] struct {
	Error  *reason.Error `json:"error,omitempty"`
	Answer A             `json:"answer"`
}

// memberFlags changes a member's draining and leaving flags. A nil field leaves its flag unchanged.
type memberFlags struct {
	Member   string `json:"member"`
	Draining *bool  `json:"draining,omitempty"`
	Leaving  *bool  `json:"leaving,omitempty"`
}

// change is a change to a shard's membership or leadership.
type change struct {
	Shard  uint32 `json:"shard"`
	Kind   string `json:"kind"` // learn, promote, demote, remove, transfer
	Member string `json:"member"`
}

// placementRequest assigns the desired voters of a shard.
type placementRequest struct {
	Shard  uint32   `json:"shard"`
	Voters []string `json:"voters"`
}

// backupRequest is a request to capture a shard's snapshot, to read a chunk of it, or to discard it. If neither
// Read nor Drop is set, it requests the capture.
type backupRequest struct {
	ID     string `json:"id"`
	Shard  uint32 `json:"shard"`
	Read   bool   `json:"read,omitempty"` // read the chunk at Offset
	Drop   bool   `json:"drop,omitempty"` // discard the captured snapshots
	Offset int64  `json:"offset,omitempty"`
}

// backupResponse is the response to backupRequest: the snapshot's size and, for a read, one chunk.
type backupResponse struct {
	Size  int64  `json:"size"`
	Piece []byte `json:"piece,omitempty"`
}

// status is a node's report about itself. It is used for routing and to compare replicas, and may arrive late.
type status struct {
	Member  string `json:"member"`
	Level   uint32 `json:"level"`
	Closing bool   `json:"closing,omitempty"`
	// Replicas is the number of voters that this node was started with, or bootstrapped the cluster with.
	Replicas int               `json:"replicas,omitempty"`
	Low      bool              `json:"low,omitempty"` // its disk is nearly full, so others should lead
	Shards   []shardStatus     `json:"shards"`
	Reaches  []string          `json:"reaches,omitempty"` // members that responded to it recently
	Led      []leaderReport    `json:"led,omitempty"`     // shards that other members lead
	Places   []memberAddresses `json:"places,omitempty"`  // its own address, and those it knows for others

	Protection string `json:"protection,omitempty"`
	Notes      notes  `json:"notes,omitzero"`

	Zone        string   `json:"zone,omitempty"`
	FormerZone  string   `json:"former_zone,omitempty"` // set if its zone changed when it started
	LeaderZones []string `json:"leader_zones,omitempty"`

	MemoryBudget int64 `json:"memory_budget,omitempty"` // in bytes; see memory.go
	NoHistory    bool  `json:"no_history,omitempty"`

	DirectoryGone bool `json:"directory_gone,omitempty"` // its replicas have stopped, and exist only in its memory

	Probes bool    `json:"probes,omitempty"` // its version can probe services
	Faults []fault `json:"faults,omitempty"` // those that it has confirmed, in any member
}

// fault reports that a member cannot connect to a target, although another member can.
type fault struct {
	Member string      `json:"member"`
	Target wire.Target `json:"target,omitzero"` // if zero, the others cannot connect to the member instead
	Since  time.Time   `json:"since"`
	Healed bool        `json:"healed,omitempty"` // it is no longer observed, but may return
}

// notes are the facts that every node gossips and persists.
type notes struct {
	Backup   time.Time `json:"backup,omitzero"`    // time of the latest backup that was read completely
	Diverged []string  `json:"diverged,omitempty"` // member ids
}

// shardStatus is a node's report about its replica of a shard.
type shardStatus struct {
	Shard   uint32           `json:"shard"`
	Leading bool             `json:"leading,omitempty"` // it has applied its LEAD record for this term
	Term    uint64           `json:"term"`
	Applied uint64           `json:"applied"`
	Last    uint64           `json:"last"`
	Members []replog.Replica `json:"members,omitempty"` // according to the local replica
	Held    bool             `json:"held,omitempty"`    // restored with --hold, and not released yet

	// Unfit means that the replica should lead only as a last resort: it would reject idempotency keys, or its node
	// is impaired or has diverged. All use one field, so that the balancer of 0.5.0 avoids impaired nodes too.
	Unfit bool `json:"blocks_keys,omitempty"`

	Memory wire.MemoryUse `json:"memory,omitzero"`

	// See divergence.go.
	Hashes   []hashReport `json:"hashes,omitempty"`
	SetAside bool         `json:"set_aside,omitempty"`
	Disputed bool         `json:"disputed,omitempty"` // as in wire.ReplicaVitals
}

// hashReport is a txn.PointHash.
type hashReport struct {
	Index uint64 `json:"index"`
	Hash  []byte `json:"hash"`
}

// leaderReport names a shard's leader. The reporting node learned it directly from that leader.
type leaderReport struct {
	Shard  uint32 `json:"shard"`
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
}

// memberAddresses lists a member's addresses, as reported by the member and by nodes that it has contacted.
type memberAddresses struct {
	Member string   `json:"member"`
	Run    uint64   `json:"run"` // the member's run number; the highest wins
	At     []string `json:"at"`
}

// failoverRequest polls a voter about replacing a dead leader with the caller.
type failoverRequest struct {
	Dead        string             `json:"dead"` // a member id
	Candidacies []replog.Candidacy `json:"candidacies"`
}

// failoverResponse is the response to failoverRequest. A missing verdict is an abstention.
type failoverResponse struct {
	Verdicts map[uint32]replog.Verdict `json:"verdicts"` // by shard
}

// relayed is a call to be relayed to another member.
type relayed struct {
	To   string          `json:"to"`
	Name string          `json:"name"`
	Body json.RawMessage `json:"body"`
}

// Founding holds the replog.Config values that a new data directory needs to become part of a cluster.
type Founding struct {
	Cluster     string        `json:"Cluster"`
	Incarnation uint64        `json:"Incarnation"`
	Shards      uint32        `json:"Shards"`
	Founders    []string      `json:"Founders"`
	Replicas    int           `json:"Replicas"`
	Join        bool          `json:"Join"`
	Members     []*txn.Member `json:"Members"` // gives a joining node their addresses
	Voters      [][]int       `json:"Voters,omitempty"`
}

// helloResponse is the response to hello, which is sent to any caller.
type helloResponse struct {
	Name     string   `json:"name"`
	Member   string   `json:"member"`
	Founding Founding `json:"founding"` // Cluster is empty if the node has none yet
	Zone     string   `json:"zone,omitempty"`
}
