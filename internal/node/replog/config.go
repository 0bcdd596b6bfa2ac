package replog

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Config configures a node's log. A zero limit selects its default.
type Config struct {
	// Dir is the data directory. It is created with mode 0700 if absent. Otherwise it must be empty, or
	// have been created by an earlier Open with the same identity.
	Dir string
	// NodeID is this node's permanent name within its cluster: 1 to 64 letters, digits, '-', '_' or '.'.
	NodeID string
	// ClusterID, if not empty, is the cluster that the directory must belong to, as 32 hexadecimal digits. A new
	// directory adopts ClusterID. If ClusterID is empty, a new directory generates a random id.
	ClusterID string
	// Founders are the member ids of the nodes that bootstrap a new cluster, in the same order on each node. An empty
	// list means this node alone. Replicas is the number of voters per group: shard k starts with Replicas founders,
	// counting from the k-th founder. A new directory records Founders and Replicas.
	Founders []string
	Replicas int
	// Voters, if not empty, chooses each shard's first voters explicitly: shard k starts with the founders whose
	// indexes are in Voters[k % len(Voters)]. Voters must be the same on each node.
	Voters [][]int
	// Join makes a new directory wait to be added to the existing cluster ClusterID, instead of
	// bootstrapping a new one.
	Join bool
	// Grown means that the cluster has grown from one shard. Only a new directory records this value.
	Grown bool
	// Incarnation is the cluster's incarnation, a counter that each restore from a backup raises. Only a new directory
	// records this value. 0 means 1.
	Incarnation uint64
	// Peers connects this node's groups to the groups of other nodes. Peers is nil for a standalone node.
	Peers Network
	// AcceptOld lets the node participate with a directory that was reverted to an earlier state, instead of failing
	// with ErrReverted. The acknowledged writes that the revert erased are lost, unless another member has them.
	AcceptOld     bool
	skipWitnesses bool // for tests: participate before other members have checked for a reverted directory
	// Machines are the state machines, one per shard. Their number, 1 to 1,024, is fixed when the
	// directory is created, unless it grows (see grow.go).
	Machines []Machine
	// Logger receives warnings and errors from this package, the Raft library and the database.
	// nil means slog.Default().
	Logger *slog.Logger
	// OnFatal is called once, on its own goroutine, when the process must exit: a write or sync failed or
	// hung, corruption was found, or a state machine cannot apply the log. No proposal succeeds afterwards.
	// If OnFatal is nil, the error is logged and the process exits with ExitFatal.
	// ErrDirectoryGone does not end the process: see Log.DirectoryGone.
	OnFatal func(error)
	// WithholdsSnapshots reports whether a shard's state must not be sent to other members. It may be nil.
	WithholdsSnapshots func(shard uint32) bool
	// Observer is notified of completed work. Its functions must return quickly.
	Observer Observer

	// ElectionTimeoutMs is how long a voter waits for a leader before it starts an election, randomized
	// up to twice this value. A sole voter starts one immediately. Default 500.
	ElectionTimeoutMs int
	noEarlyElection   bool // for tests: a sole voter also waits for the timeout
	// AppendStallMs is how long an append or a vote may take to reach the disk before the log fails.
	// Default 10,000.
	AppendStallMs int
	// MaxEntryBytes is the maximum size of a proposal. Default 16 MiB, at most 256 MiB.
	MaxEntryBytes int
	// MaxBatchEntries bounds the entries of one append (group commit) and of one
	// Machine.Apply. Default 256, at most 1,024.
	MaxBatchEntries int
	// MaxPendingProposals and MaxPendingBytes limit a group's proposals in flight. Propose blocks while
	// either limit is reached. Defaults 4,096 and 64 MiB.
	MaxPendingProposals int
	MaxPendingBytes     int
	// SnapshotAfterBytes and SnapshotAfterEntries trigger a snapshot once that much has been appended to
	// a group since the last one. Defaults 64 MiB and 500,000.
	SnapshotAfterBytes   int64
	SnapshotAfterEntries uint64
	// TrailingEntries is how many entries stay in the log when a snapshot truncates it. Default 1,024.
	TrailingEntries uint64
	// MaxCatchUpBytes limits the entries that a group keeps for a follower that catches up from a snapshot.
	// Default 1 GiB, or 16 times SnapshotAfterBytes if that is more.
	MaxCatchUpBytes int64
	// RetainSnapshots is how many snapshots of a group are kept. Default 2.
	RetainSnapshots int
	// MemTableBytes is the size of the database's memtable. A write-ahead log (WAL) file has roughly the same size, so
	// a restart replays about that many bytes. Default 64 MiB.
	MemTableBytes uint64
	// MinFreeBytes is the disk space that should stay free. When less space is free, LowSpace returns true and the log
	// stops preallocating. 0 means no minimum.
	MinFreeBytes uint64
	// MaxOpenFiles limits the number of SSTable files that the database keeps open. Default 256.
	MaxOpenFiles int
	// CloseTimeoutMs bounds how long Close waits for accepted proposals. Default 2,000.
	CloseTimeoutMs int

	// FS replaces the file system, for tests. nil means the operating system's, with mode 0600 for files
	// and 0700 for directories.
	FS vfs.FS
}

// Observer is notified of completed appends and snapshots. Its functions may be nil. They are called synchronously, so
// a slow function delays the append or the snapshot.
type Observer struct {
	// Append is called after each synced write of a group's entries.
	Append func(shard uint32, elapsed time.Duration, entries, bytes int)
	// Snapshot is called after each completed or failed snapshot. bytes is its size.
	Snapshot func(shard uint32, elapsed time.Duration, bytes int64, err error)
}

// ExitFatal is the exit status of the process when OnFatal is nil.
const ExitFatal = 3

const (
	maxShards         = 1024
	maxEntryBytes     = 256 << 20
	maxNodeIDChars    = 64
	snapshotRetryWait = time.Second
	openFailureGrace  = time.Second
)

func (c *Config) withDefaults() (Config, error) {
	d := *c
	if d.Logger == nil {
		d.Logger = slog.Default()
	}
	for _, v := range []struct {
		name   string
		field  *int
		preset int
		min    int
		max    int
	}{
		{"ElectionTimeoutMs", &d.ElectionTimeoutMs, 500, 5, 600_000},
		{"AppendStallMs", &d.AppendStallMs, 10_000, 10, 3_600_000},
		{"MaxEntryBytes", &d.MaxEntryBytes, 16 << 20, 1, maxEntryBytes},
		{"MaxBatchEntries", &d.MaxBatchEntries, 256, 1, 1024},
		{"MaxPendingProposals", &d.MaxPendingProposals, 4096, 1, 1 << 20},
		{"MaxPendingBytes", &d.MaxPendingBytes, 64 << 20, 1, 1 << 30},
		{"RetainSnapshots", &d.RetainSnapshots, 2, 1, 100},
		{"MaxOpenFiles", &d.MaxOpenFiles, 256, 1, 1 << 20},
		{"CloseTimeoutMs", &d.CloseTimeoutMs, 2_000, 1, 600_000},
	} {
		if *v.field == 0 {
			*v.field = v.preset
		}
		if *v.field < v.min || *v.field > v.max {
			return d, fmt.Errorf("replog: %s is %d, must be %d to %d", v.name, *v.field, v.min, v.max)
		}
	}
	if d.SnapshotAfterBytes == 0 {
		d.SnapshotAfterBytes = 64 << 20
	}
	if d.SnapshotAfterEntries == 0 {
		d.SnapshotAfterEntries = 500_000
	}
	if d.TrailingEntries == 0 {
		d.TrailingEntries = 1024
	}
	if d.MaxCatchUpBytes == 0 {
		d.MaxCatchUpBytes = max(1<<30, 16*d.SnapshotAfterBytes)
	}
	if d.MemTableBytes == 0 {
		d.MemTableBytes = 64 << 20
	}
	switch {
	case d.Dir == "":
		return d, errors.New("replog: Dir is empty")
	case !validNodeID(d.NodeID):
		return d, fmt.Errorf("replog: node id %q: must be 1 to %d letters, digits, '-', '_' or '.'", d.NodeID, maxNodeIDChars)
	case d.ClusterID != "" && !validClusterID(d.ClusterID):
		return d, fmt.Errorf("replog: cluster id %q: must be 32 lower-case hexadecimal digits", d.ClusterID)
	case len(d.Machines) < 1 || len(d.Machines) > maxShards:
		return d, fmt.Errorf("replog: %d machines, must be 1 to %d", len(d.Machines), maxShards)
	case d.SnapshotAfterBytes < 0:
		return d, fmt.Errorf("replog: SnapshotAfterBytes is %d, must not be negative", d.SnapshotAfterBytes)
	case d.MemTableBytes < 256<<10 || d.MemTableBytes > 1<<30:
		return d, fmt.Errorf("replog: MemTableBytes is %d, must be 256 KiB to 1 GiB", d.MemTableBytes)
	}
	for i, m := range d.Machines {
		if m == nil {
			return d, fmt.Errorf("replog: machine %d is nil", i)
		}
	}
	return d, nil
}

func (c *Config) electionTimeout() time.Duration {
	return time.Duration(c.ElectionTimeoutMs) * time.Millisecond
}

func validNodeID(s string) bool {
	if len(s) < 1 || len(s) > maxNodeIDChars {
		return false
	}
	for _, c := range []byte(s) {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '-', c == '_', c == '.':
		default:
			return false
		}
	}
	return true
}

func validClusterID(s string) bool {
	if len(s) != 32 {
		return false
	}
	for _, c := range []byte(s) {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}
