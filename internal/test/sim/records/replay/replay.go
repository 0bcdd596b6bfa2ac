// Package replay applies a log and reports the snapshots on the way. It is also compiled against the latest release, so it
// may use only what that release has.
package replay

import (
	"fmt"

	"github.com/assent-tx/assent/internal/core/txn"
)

// Log is a snapshot and the entries that follow it.
type Log struct {
	Shard, Shards uint32
	Snapshot      []byte
	Entries       []txn.LogEntry
}

// Step has the snapshots of two replicas after one entry.
type Step struct {
	Running   []byte // of the replica that has applied all entries
	Restarted []byte // of a replica that has loaded a snapshot just before the entry
}

// Apply returns one step for each entry.
func (l *Log) Apply() ([]Step, error) {
	snapshot := l.Snapshot
	running, err := txn.Restore(l.Shard, l.Shards, snapshot)
	if err != nil {
		return nil, err
	}
	steps := make([]Step, len(l.Entries))
	for i, e := range l.Entries {
		restarted, err := txn.Restore(l.Shard, l.Shards, snapshot)
		if err != nil {
			return nil, fmt.Errorf("before entry %d: %w", e.Index, err)
		}
		if steps[i].Restarted, err = apply(restarted, e); err != nil {
			return nil, err
		}
		if snapshot, err = apply(running, e); err != nil {
			return nil, err
		}
		steps[i].Running = snapshot
	}
	return steps, nil
}

func apply(s *txn.State, e txn.LogEntry) (snapshot []byte, err error) {
	if err := s.Apply(e.Index, e.Term, e.Data, new([]txn.Effect)); err != nil {
		return nil, err
	}
	err = s.Capture().Write(func(b []byte) error {
		snapshot = append(snapshot, b...)
		return nil
	})
	return snapshot, err
}
