package shard

import (
	"strings"

	"github.com/assent-tx/assent/internal/fault/mutant"
)

// This file tracks the waits of this shard's transactions for keys, at any shard. It also takes a waiter out of a
// queue shortly before its timeout. Keys go to the oldest waiter, so in a long queue each would otherwise get the
// key just in time to abort, and hold it during its rollback.

// handOffUs allows for an abort to reach the shard that keeps the key.
const handOffUs = 20_000

// keyWait is a transaction's wait for a key at one shard.
type keyWait struct {
	place
	key string
}

// keyWaits is the state of a transaction that has waited for a key.
type keyWaits struct {
	here keyWait // the waits at other shards are in run.parts
	// checkUs is when the transaction's remaining time is next checked, or 0.
	checkUs int64
	// granted is the backlog of the latest key that it got after a wait, at grantedUs.
	granted   *backlog
	grantedUs int64
}

// noteLocalWait tracks the wait of a transaction at this shard, if it has one. r may be nil.
func (s *Shard) noteLocalWait(r *run) {
	if r == nil {
		return
	}
	if need, _, waits := s.st.Waiting(r.t.ID, 0); waits {
		s.awaitKey(r, &r.keyWaits().here, need.Key)
	}
}

func (r *run) keyWaits() *keyWaits {
	if r.keys == nil {
		r.keys = &keyWaits{}
	}
	return r.keys
}

// awaitKey records that a transaction waits for a key. It is idempotent.
func (s *Shard) awaitKey(r *run, w *keyWait, key string) {
	if w.in != nil && w.key == key {
		return
	}
	w.served(s.now.MonoUs, 0) // it has moved on from an earlier key
	w.place = s.backlog(queueID{cause: CauseKey, name: key}).enter(s.now.MonoUs)
	w.key = key
	if r.keyWaits().checkUs == 0 {
		s.scheduleTimeCheck(r, (r.deadlineUs-s.now.MonoUs)/2)
	}
}

// keyGranted ends a wait, if there is one.
func (s *Shard) keyGranted(r *run, w *keyWait) {
	if w.in != nil {
		r.keys.granted = w.in
		r.keys.grantedUs = s.now.MonoUs
		w.served(s.now.MonoUs, 0)
	}
}

func (s *Shard) localKeysGranted(r *run) {
	if r.keys != nil {
		s.keyGranted(r, &r.keys.here)
	}
}

// allKeyWaits returns the waits of a transaction whose keys field is set, in a fixed order. Some may have ended.
func (r *run) allKeyWaits() []*keyWait {
	all := []*keyWait{&r.keys.here}
	for i := range r.t.Foreign {
		if p := r.parts[r.t.Foreign[i].Shard]; p != nil {
			all = append(all, &p.wait)
		}
	}
	return all
}

// endKeyWaits handles the decision of a transaction.
func (s *Shard) endKeyWaits(r *run) {
	if r.keys == nil {
		return
	}
	for _, w := range r.allKeyWaits() {
		w.leave()
	}
	if b := r.keys.granted; b != nil && r.t.Abort == nil {
		b.useUs = movingAverage(b.useUs, s.now.MonoUs-r.keys.grantedUs)
	}
}

// scheduleTimeCheck schedules checkTimeLeft for when the transaction has leftUs left.
func (s *Shard) scheduleTimeCheck(r *run, leftUs int64) {
	if leftUs >= handOffUs {
		r.keys.checkUs = r.deadlineUs - leftUs
		s.startTimer(timer{atUs: r.keys.checkUs, id: r.t.ID, branch: timeLeftBranch})
	}
}

// checkTimeLeft aborts a waiter that has too little time to use its key, unless it is the only one.
func (s *Shard) checkTimeLeft(r *run) {
	s.noteLocalWait(r) // the lock table does not report a move from one key to the next
	r.keys.checkUs = 0
	if r.deciding || !r.waitsForLocks() || mutant.On("key-goes-to-expiring-waiter") {
		return
	}
	neededUs := int64(0)
	for _, w := range r.allKeyWaits() {
		// A holder or two say little about the next, so the queue must have been seen to move.
		if w.in != nil && len(w.in.periods) > 0 && max(w.in.length, s.st.LockQueue(w.key)) > 1 {
			neededUs = max(neededUs, w.in.useUs*3/2+handOffUs)
		}
	}
	leftUs := r.deadlineUs - s.now.MonoUs
	if neededUs > 0 && leftUs <= neededUs {
		s.lockTimedOut(r, " for most of its timeout")
		return
	}
	s.scheduleTimeCheck(r, max(neededUs, leftUs/2))
}

// overtakesAt reports whether a step may go ahead of the waiters for a key: its transaction keeps the age of an
// earlier attempt, or may already hold the key. r may be nil.
func (r *run) overtakesAt(key string) bool {
	if r == nil {
		return false
	}
	for held := range r.t.Keys.All() {
		if held == key || strings.HasPrefix(held, key+"/") || strings.HasPrefix(key, held+"/") {
			return true
		}
	}
	return r.t.KeysOmitted || r.t.AgeMs < r.t.BeganMs
}
