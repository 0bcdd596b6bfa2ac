package actions

import (
	"encoding/binary"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// clockErrorMs is longer than any run, so the auditor can recognize a timestamp from a fast clock.
const clockErrorMs = 8 * 60 * 60 * 1000

// jumpClock makes the leader's clock wrong for one request, which writes the wrong time to the log. The clock is correct
// whenever a node applies an entry, and so whenever a leader starts the timer of a delay or a timeout.
func (w *world) jumpClock() {
	var random [10]byte
	random[1] = 1 // no job has such an id
	binary.BigEndian.PutUint64(random[2:], uint64(w.lastToken))
	id := txnid.New(w.time().WallMs, random)

	n := w.nodes[w.log.leader]
	n.AheadMs = sim.Pick[int64](w.Dice, clockErrorMs, -clockErrorMs)
	w.Line("the clock of node %d is off by %d ms for one request", n.index, n.AheadMs)
	w.ask(func(token shard.Token) shard.Event { return &shard.Rollback{Token: token, ID: id} })
	n.AheadMs = 0
}

// startMs returns the time from which a delay or a timeout must count, given the timestamp that the log has just recorded.
// The core cannot always recognize the timestamp of a slow clock, so the auditor corrects only that of a fast clock.
func (a *auditor) startMs(recordedMs uint64) uint64 { return min(recordedMs, a.w.time().WallMs) }

// checkTimeout fails if a saga that has just been decided has timed out early.
func (a *auditor) checkTimeout(j *job, t *txn.Txn) {
	if !t.Saga() || t.Abort == nil || t.Abort.Reason != reason.Timeout {
		return
	}
	w := a.w
	if elapsedMs := w.time().WallMs - j.beganMs; elapsedMs < uint64(t.TimeoutMs) {
		w.Fail("%s timed out after %d of its %d ms", w.short(j.id.String()), elapsedMs, t.TimeoutMs)
	}
	a.hitAfterJump(TimeoutAfterJump)
}

// hitAfterJump records a situation if a wrong clock has left log time far ahead.
func (a *auditor) hitAfterJump(situation sim.Situation) {
	if a.w.log.tip.LogMs() > a.w.time().WallMs+clockErrorMs/4 {
		a.w.Hit(situation)
	}
}
