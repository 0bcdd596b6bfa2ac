package keys

import (
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// The operator's notes tell the auditor which request a RESOLVE came from.
const plainNote, noEffectNote = "seen", "no effect"

// resolveLater has the operator resolve the request's hazard up to three times, with or without freeing its key. The
// operator does not check the participant, so only the shard keeps the key of a branch that has committed.
func (q *request) resolveLater() {
	w := q.w
	firstUs := w.UpTo(5 * second)
	for range w.IntN(4) {
		w.At(firstUs+w.UpTo(20*ms), func() {
			ev := &shard.Resolve{ID: q.id, Note: plainNote}
			if w.Chance(50) {
				ev.Note, ev.NoEffect = noEffectNote, true
			}
			q.send(w.logs[q.id.Shard(uint32(w.opt.Shards))].leader, q.id, &ev.Token, ev, func(*shard.Reply) {})
		})
	}
}

// auditResolved checks a committed RESOLVE of the request's transaction.
func (q *request) auditResolved(e *txn.Effect) {
	w := q.w
	switch {
	case e.Reason == reason.EffectPossible && q.doubted:
		w.Fail("the key of %s, whose outcome is unknown, cannot be freed", q.id)
	case e.Reason == reason.EffectPossible:
		w.Hit(freeingRejected)
	case e.Txn == nil:
	case !strings.HasSuffix(e.Txn.Resolution, noEffectNote):
		q.resolved = true
	case !q.doubted || q.freed:
		w.Fail("the key of %s was freed, although its branch has committed, or it was free already (%t)", q.id, q.freed)
	default:
		q.freed, w.freed[q.scopedKey] = true, true
		delete(w.holders, q.scopedKey)
		if q.resolved {
			w.Hit(freedAfterResolving)
		}
	}
}
