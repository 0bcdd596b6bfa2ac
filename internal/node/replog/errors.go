package replog

import (
	"errors"
	"fmt"
)

// Reasons why a data directory or a proposal is rejected, or why the process must exit.
var (
	// ErrForeignDirectory means that the directory is not empty and was not created by this program.
	ErrForeignDirectory = errors.New("not a data directory of this program")
	// ErrHoldsData means that a restore found the data of a node in its directory.
	ErrHoldsData = errors.New("already a data directory")
	// ErrOtherNode means that the directory was created by another node.
	ErrOtherNode = errors.New("data directory of another node")
	// ErrOtherCluster means that the directory was created by a node of another cluster.
	ErrOtherCluster = errors.New("data directory of another cluster")
	// ErrOtherShardCount means that the directory was created for a different number of shards.
	ErrOtherShardCount = errors.New("data directory with a different shard count")
	// ErrNewerFormat means that the directory was written by a later version of this program.
	ErrNewerFormat = errors.New("data directory of a newer format")
	// ErrLocked means that the directory is in use by another process.
	ErrLocked = errors.New("data directory in use")
	// ErrDamaged means that data that was once durable is missing or corrupt.
	ErrDamaged = errors.New("data directory damaged")
	// ErrReverted means that the directory was reverted to an earlier state, for example from a file system snapshot.
	// The evidence is that another member has seen a later state of the directory.
	ErrReverted = errors.New("data directory put back to an earlier state")
	// ErrDirectoryGone means that the files of a running log were deleted, moved or replaced.
	ErrDirectoryGone = errors.New("data directory gone")
	// ErrAppendStalled means that a write did not reach the disk within AppendStallMs.
	ErrAppendStalled = errors.New("append stalled")
	// ErrTooLarge means that a proposal exceeds MaxEntryBytes. It wraps ErrNotAppended.
	ErrTooLarge = fmt.Errorf("entry too large: %w", ErrNotAppended)
)

// DirError describes why a data directory was rejected. It wraps one of the sentinels above.
type DirError struct {
	Dir    string
	Err    error  // the sentinel error, such as ErrDamaged
	Detail string // what is wrong with the directory
	Hint   string // what the operator should do
}

func (e *DirError) Error() string {
	return fmt.Sprintf("%s: %v: %s; %s", e.Dir, e.Err, e.Detail, e.Hint)
}

func (e *DirError) Unwrap() error { return e.Err }

const damagedHint = "nothing was changed; keep a copy of the directory for analysis, then restore it from a backup " +
	"taken while the node was stopped (in a cluster, remove the node instead and rejoin it with an empty directory)"

// originalsHint replaces damagedHint if corruption is detected after the database was opened. Opening rewrites the
// database's files, so the hint points to the preserved originals.
const originalsHint = "the original files are in its subdirectory " + originalsName +
	"; keep them for analysis, then restore the directory " +
	"from a backup taken while the node was stopped (in a cluster, remove the node instead and rejoin it with an empty directory)"

func damaged(dir, format string, args ...any) error {
	return &DirError{Dir: dir, Err: ErrDamaged, Detail: fmt.Sprintf(format, args...), Hint: damagedHint}
}
