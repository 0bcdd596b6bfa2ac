package txn

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// A restore expires all older ids, and soon forgets the backup's outcomes. Shard 0 therefore keeps where the backup ended,
// so that it can always tell whether the backup has seen the transaction of a mark, with or without a history.

// maxExtentIDs limits Extent.Known. Transactions begin roughly in the order of their ids, so only the newest are in question.
const maxExtentIDs = 2000

// Extent says which transactions with a local commit one shard of a backup has seen.
type Extent struct {
	ThroughMs uint64     // all ids up to this time count as seen
	Known     []txnid.ID // the newest that it has a record of, sorted
}

// Extents has the Extent of each shard of a backup. It is never modified.
type Extents []Extent

// Lack reports whether the backup has not seen a transaction with a local commit. e must not be empty.
func (e Extents) Lack(id txnid.ID) bool {
	home := &e[id.Shard(uint32(len(e)))]
	return id.UnixMs() > home.ThroughMs && !hasID(home.Known, id)
}

// extent returns the extent of a backup that has this state.
func (s *State) extent() Extent {
	e := Extent{ThroughMs: s.expiredUpToNowMs()}
	for id, t := range s.txns { // order does not matter: the ids are sorted below
		if t.Local != nil {
			e.Known = append(e.Known, id)
		}
	}
	slices.SortFunc(e.Known, CompareIDs)
	if excess := len(e.Known) - maxExtentIDs; excess > 0 {
		e.ThroughMs = max(e.ThroughMs, e.Known[excess-1].UnixMs())
		e.Known = slices.Clone(e.Known[excess:])
	}
	return e
}

// BackupExtents returns those of the latest restore. Only shard 0 has any.
func (s *State) BackupExtents() Extents { return s.backupExtents }

// keepExtents raises the level for the same reason as flagRestored.
func (s *State) keepExtents(e Extents) {
	s.backupExtents = nil
	if Level < LevelBackupExtents {
		return
	}
	s.applyLevel(LevelBackupExtents, &reader{})
	if s.shard == 0 {
		s.backupExtents = e
	}
}

func appendExtents(dst []byte, extents Extents) []byte {
	dst = uv(dst, uint64(len(extents)))
	for _, e := range extents {
		dst = appendIDs(uv(dst, e.ThroughMs), e.Known)
	}
	return dst
}

func (r *reader) extents() (e Extents) {
	for n := r.count(MaxShards, "extents of a backup"); n > 0 && r.err == nil; n-- {
		e = append(e, Extent{ThroughMs: r.uint(), Known: r.lostIDs()})
	}
	return e
}
