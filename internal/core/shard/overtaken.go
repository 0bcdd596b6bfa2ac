package shard

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file detects overtaken writes, for a finding. A deferred write runs at prepare, so an immediate operation that
// the transaction sends later runs before it. If both use the same key, the operation may work with stale data.
//
// The log has only the merged locks of a step. So the leader gets each operation's keys with the request, and a new
// leader knows nothing about earlier steps. Nothing here affects a call or a decision.

const (
	// maxDeferredKeys limits the keys that the leader watches for each transaction. It ignores further keys.
	maxDeferredKeys = 256
	// overtakenUs is for how long an overtaken write is reported.
	overtakenUs = 3600 * 1_000_000
)

// KeyUse is a lock of one operation.
type KeyUse struct {
	lock.Need
	Now bool // the operation runs during its step
}

// OvertakenWrite describes a committed transaction in which an immediate operation ran before an earlier deferred write.
type OvertakenWrite struct {
	ID        txnid.ID
	Key       string // of the deferred write, with its service as the first segment
	DecidedMs uint64
}

// deferredWrites finds the first overtaken write of an undecided transaction.
type deferredWrites struct {
	keys      []string // a list, because most transactions add a few keys in their last step and never search them
	overtaken string   // one of keys, or empty
}

// note handles the locks of a step's operations, in the order of the operations.
func (d *deferredWrites) note(uses []KeyUse) {
	for _, use := range uses {
		switch writes := use.Mode == lock.X || use.Mode == lock.C; {
		case d.overtaken != "":
			return
		case use.Now:
			if i := slices.IndexFunc(d.keys, func(key string) bool { return includes(key, use.Key) || includes(use.Key, key) }); i >= 0 {
				d.overtaken = d.keys[i]
			}
		case writes && len(d.keys) < maxDeferredKeys && !slices.Contains(d.keys, use.Key):
			d.keys = append(d.keys, use.Key)
		}
	}
}

// includes reports whether key is outer itself, or lies below outer.
func includes(outer, key string) bool {
	rest, found := strings.CutPrefix(key, outer)
	return found && (rest == "" || rest[0] == '/')
}

// reportOvertaken records a decided transaction's overtaken write at its service. An abort has left no wrong data.
func (s *Shard) reportOvertaken(r *run) {
	if key := r.deferred.overtaken; key != "" && r.t.Abort == nil {
		recent := &s.participant(lock.Service(key)).recent
		recent.overtaken = OvertakenWrite{ID: r.t.ID, Key: key, DecidedMs: r.t.DecidedMs}
		recent.overtakenAtUs = s.now.MonoUs
	}
	r.deferred = deferredWrites{}
}

// OvertakenWrite returns a service's latest overtaken write, if there was one in the hour before nowUs.
func (s *Shard) OvertakenWrite(service string, nowUs int64) (OvertakenWrite, bool) {
	p := s.participants.byService[service]
	if p == nil || p.recent.overtaken.Key == "" || nowUs-p.recent.overtakenAtUs >= overtakenUs {
		return OvertakenWrite{}, false
	}
	return p.recent.overtaken, true
}
