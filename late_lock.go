package assent

import (
	"cmp"
	"log/slog"
	"strings"
	"sync"
)

// Above READ COMMITTED, an own branch reads a snapshot that it takes before its function runs. A key that the function
// locks comes too late: the key's previous holder may have committed since the snapshot. That is not rejected, because
// a function that locks a key only to insert its row is correct.
//
// Only Tx.Lock can lock a key late. The branch's service accepts no other operation, and its agent has no actions.

const lateLockWarning = "assent: LATE_LOCK: an own branch locked a key after it had taken its snapshot, so it may read stale data: " +
	"name the key in the branch's locks, or use the isolation level READ COMMITTED"

// lateLockReport logs a client's first late lock.
type lateLockReport struct {
	once sync.Once
	log  *slog.Logger // nil means the default logger
}

func (r *lateLockReport) warn(l Lock) {
	r.once.Do(func() { cmp.Or(r.log, slog.Default()).Warn(lateLockWarning, "service", l.Service, "key", l.Key) })
}

// snapshots tracks the snapshots of a transaction's own branches, and the keys that were locked in time for them.
type snapshots struct {
	early map[serviceKey]bool // the keys that were locked while their service had no snapshot
	open  map[string]bool     // the services whose own branch is reading a snapshot
}

type serviceKey struct{ service, key string }

// covers reports whether a key, or a key above it, was locked in time. The mode does not matter, because every mode
// keeps writers out.
func (s *snapshots) covers(service, key string) bool {
	for !s.early[serviceKey{service, key}] {
		end := strings.LastIndexByte(key, '/')
		if end < 0 {
			return s.early[serviceKey{service, WholeService}]
		}
		key = key[:end]
	}
	return true
}

// updateSnapshots calls f while it holds tx.mu.
func (tx *Tx) updateSnapshots(f func(*snapshots)) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.snapshots == nil {
		tx.snapshots = &snapshots{early: map[serviceKey]bool{}, open: map[string]bool{}}
	}
	f(tx.snapshots)
}

// openSnapshot records that an own branch has taken its snapshot after it acquired locks. The caller must call
// closeSnapshot once the branch can no longer read.
func (tx *Tx) openSnapshot(service string, locks []Lock) (closeSnapshot func()) {
	if len(locks) == 0 {
		locks = []Lock{Exclusive(WholeService)}
	}
	tx.updateSnapshots(func(s *snapshots) {
		for _, l := range locks {
			s.early[serviceKey{service, l.Key}] = true
		}
		s.open[service] = true
	})
	return func() { tx.updateSnapshots(func(s *snapshots) { delete(s.open, service) }) }
}

// noteLocks records the locks that Tx.Lock has acquired, and reports a late one.
func (tx *Tx) noteLocks(locks []Lock) {
	var late []Lock
	tx.updateSnapshots(func(s *snapshots) {
		for _, l := range locks {
			if !s.open[l.Service] {
				s.early[serviceKey{l.Service, l.Key}] = true
			} else if !s.covers(l.Service, l.Key) {
				late = append(late, l)
			}
		}
	})
	if len(late) > 0 {
		tx.c.lateLocks.warn(late[0])
	}
}
