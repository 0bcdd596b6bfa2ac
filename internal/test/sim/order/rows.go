package order

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
)

// This file adds the row locks inside the application's database, which the coordinator cannot see. Clients with decided_by
// take them at different times:
//
//	writes first:    lock the row --> submit --------------------------------------> mark --> COMMIT
//	reserves first:                   submit --> lock the row --> request its place --> mark --> COMMIT

// rowTimeoutUs is how long a client keeps its row while it has not run its mark.
const rowTimeoutUs = 3 * second

var (
	reservedFirstOvertaken = localSituations.New("a client that reserved first got its row after one that submitted later")
	orderSkipped           = localSituations.New("a client that reserved first committed without requesting its place")
	orderRefused           = localSituations.New("a client requested its place too late")
	ticketedAtRestore      = localSituations.New("a client committed whose request for its place the backup lacked")
)

// rowUse says when a client locks its row.
type rowUse uint8

const (
	noRow rowUse = iota
	writesFirst
	reservesFirst
)

// rowWaiter is a client that holds a row, or waits for it.
type rowWaiter struct {
	job     *job
	granted func()
}

func (w *world) lockRow(j *job, granted func()) {
	w.appRows[j.row] = append(w.appRows[j.row], rowWaiter{j, granted})
	if w.holdsRow(j) {
		w.grantRow(j.row)
	}
}

func (w *world) grantRow(row int) {
	next := w.appRows[row][0]
	w.At(100, next.granted)
	w.At(rowTimeoutUs, func() {
		if !next.job.local.marked {
			w.unlockRow(next.job)
		}
	})
}

func (w *world) holdsRow(j *job) bool {
	return len(w.appRows[j.row]) > 0 && w.appRows[j.row][0].job == j
}

// unlockRow ends the client's local transaction. It does nothing if the client holds no row.
func (w *world) unlockRow(j *job) {
	if !w.holdsRow(j) {
		return
	}
	if w.appRows[j.row] = w.appRows[j.row][1:]; len(w.appRows[j.row]) > 0 {
		w.grantRow(j.row)
	}
}

func (w *world) rowsLocked() bool {
	return slices.ContainsFunc(w.appRows[:], func(queue []rowWaiter) bool { return len(queue) > 0 })
}

// runFunction is what a client that reserves first does between the response to its submission and its mark.
func (w *world) runFunction(j *job) {
	j.local.respondedAt = w.Taken()
	w.At(w.pauseUs(), func() {
		w.lockRow(j, func() {
			if w.Chance(5) {
				j.local.skipsOrder = true
				w.receiveMark(j)
				return
			}
			w.requestOrder(j)
		})
	})
}

// requestOrder retries while the client holds its row, also after a restore. Some attempts are delayed on their way.
func (w *world) requestOrder(j *job) {
	if !w.holdsRow(j) || j.local.ordered {
		return
	}
	delayUs := int64(100)
	if w.fault(w.opt.LatePct) {
		delayUs += w.Around(400 * ms)
	}
	w.At(delayUs, func() {
		w.once(j.id, func(token shard.Token) shard.Event { return &shard.Order{Token: token, ID: j.id} }, func(reply *shard.Reply) {
			switch {
			case reply.Err != nil, j.local.ordered:
			case reply.View.Txn.AwaitsLocalCommit():
				j.local.ordered = true
				w.receiveMark(j)
			default:
				w.Hit(orderRefused)
				w.unlockRow(j)
			}
		})
		if w.opt.FailoverUs > 0 && w.fault(5) {
			w.At(w.UpTo(8*ms), w.home(j.id).elect)
		}
	})
	w.At(300*ms, func() { w.requestOrder(j) })
}

// committedRow notes the situations of a client that has just committed.
func (w *world) committedRow(j *job) {
	l := j.local
	if l.row != reservesFirst {
		return
	}
	if l.skipsOrder {
		w.Hit(orderSkipped)
	}
	if slices.ContainsFunc(w.jobs, func(o *job) bool { return o.changedRowBefore(j) && o.local.respondedAt > l.respondedAt }) {
		w.Hit(reservedFirstOvertaken)
	}
}

// changedRowBefore reports whether the messages of j must precede those of later, because j was the first to commit a
// change of the same row. A backup need not show the order of two transactions from before the restore.
func (j *job) changedRowBefore(later *job) bool {
	keepsOrder := func(j *job) bool { return j.local != nil && j.local.row != noRow && !j.local.skipsOrder }
	if !keepsOrder(j) || !keepsOrder(later) || j.row != later.row || j.lost && (later.lost || !j.local.placedInBackup) {
		return false
	}
	return j.writtenAt != 0 && j.writtenAt < later.writtenAt
}
