package keys

import (
	"encoding/binary"
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// request is one client's submission, which it retries with the same id. Its methods model internal/node/driver.
type request struct {
	w *world
	scopedKey
	caller string // differs from the owner if the key is shared
	id     txnid.ID
	labels txn.Labels
	begin  []byte

	votesNo, disobeys bool // what its participant will do
	doubted           bool // it has an action instead, whose first response is lost, and whose retries are refused
	committed, hazard bool // what has happened
	resolved, freed   bool // what the operator has achieved
}

func (w *world) newRequest(caller string, k scopedKey) {
	var random [10]byte
	binary.BigEndian.PutUint64(random[2:], w.Uint64())
	q := &request{
		w: w, scopedKey: k, caller: caller, id: txnid.New(w.time().WallMs, random).ForKey(k.key),
		labels:  sim.Pick(w.Dice, "", txn.LabelsOf(map[string]string{"a": "b"})),
		votesNo: w.fault(w.opt.NoPct), disobeys: w.fault(w.opt.HazardPct), doubted: w.fault(w.opt.HazardPct / 2),
	}
	branch := txn.BeginBranch{Service: "bank", Generation: 1, Isolated: true, Ops: [][]byte{[]byte("1")}}
	if q.doubted {
		branch.Action = &txn.Action{Name: "charge", Kind: txn.Undoable}
	}
	q.begin = txn.AppendBegin(nil, &txn.Begin{ID: q.id, TimeoutMs: sim.Pick[uint32](w.Dice, 30, 2000), Branches: []txn.BeginBranch{branch}})
	w.requests[q.id] = q
	q.attempt()
}

func (q *request) retry() { q.w.At(q.w.Around(50*ms), q.attempt) }

// attempt looks the key up in a leader's archive, and submits after a pause in which the shard may forget more.
func (q *request) attempt() {
	w := q.w
	l := w.logs[q.id.Shard(uint32(w.opt.Shards))]
	r := l.leader
	if l.deposed != nil && w.fault(20) {
		r = l.deposed
	}
	lookup := shard.KeyLookup{Key: q.key, AbsentBelow: uint64(r.archived) + 1, Shared: q.owner == ""}
	archive := slices.Concat(l.forgotten[:r.archived], l.inherited)
	archived := slices.IndexFunc(archive, q.heldBy)
	if archived >= r.archived {
		w.Hit(inheritedAHolder)
	}
	if archived >= 0 {
		lookup.AbsentBelow = 0
	}
	w.At(sim.Pick(w.Dice, 10, 10, w.UpTo(second)), func() {
		ev := &shard.Submit{ID: q.id, Begin: q.begin, Labels: q.labels, Idempotency: lookup, Wait: shard.WaitDecided}
		q.send(r, q.id, &ev.Token, ev, func(reply *shard.Reply) {
			switch {
			case reply.Err == nil && reply.View.Txn.Status.Decided(), reply.Err != nil && reply.Err.Code == reason.IDExpired:
				w.pending--
			case reply.Err == nil || reply.Err.Code != reason.IdempotencyKeyInUse:
				q.retry()
			case archived >= 0:
				q.finishWith(archive[archived], replayedFromArchive)
			default:
				q.awaitHolder(r)
			}
		})
	})
}

func (q *request) heldBy(t *txn.Txn) bool {
	return t.HoldsKey() && (t.Owner == q.caller || t.Owner == "" || q.caller == "") && t.IdempotencyKey == q.key
}

func (q *request) awaitHolder(r *replica) {
	holder := r.Shard.State().KeyHolder(q.caller, q.key)
	if holder == nil || holder.ID == q.id {
		if slices.ContainsFunc(r.log.forgotten, q.heldBy) {
			q.w.Hit(lookupOutdated)
		}
		q.retry()
		return
	}
	ev := &shard.AwaitHolder{ID: holder.ID, Wait: shard.WaitCompleted}
	q.send(r, holder.ID, &ev.Token, ev, func(reply *shard.Reply) {
		switch {
		case reply.Err != nil:
		case !reply.View.Txn.HoldsKey():
			q.w.Hit(ranAfterAbort)
		case !reply.View.Txn.Status.Ended():
			q.w.Hit(waitCanceled)
		default:
			q.finishWith(&reply.View.Txn, replayedFromMemory)
			return
		}
		q.retry()
	})
}

// send sends an event about transaction id, after setting its token, and sometimes stops waiting early.
func (q *request) send(r *replica, id txnid.ID, token *shard.Token, ev shard.Event, done func(*shard.Reply)) {
	w := q.w
	w.lastToken++
	*token, r.waiting[w.lastToken] = w.lastToken, done
	r.Step(&shard.WithCaller{Token: *token, Caller: shard.Caller{Name: q.caller}, Request: ev})
	if w.fault(20) {
		w.At(w.UpTo(30*ms), func() { r.Step(&shard.Cancel{Token: *token, ID: id}) })
	}
}

// finishWith ends the request with the outcome of another transaction, and audits that response.
func (q *request) finishWith(t *txn.Txn, replayed sim.Situation) {
	w := q.w
	switch holder := w.holders[scopedKey{t.Owner, q.key}]; {
	case t.Abort != nil && !t.Hazard(): // its acknowledgments are not in the log yet
		q.retry()
		return
	case w.requests[t.ID].freed && !t.KeyFreed(): // the key was freed while the response was on its way
		w.Hit(blockedByHazard)
	case holder == nil || holder.id != t.ID || holder.committed != (t.Abort == nil):
		w.Fail("%s got the %s transaction %s, which the log does not show as the holder of %v", q.id, t.Status, t.ID, q.scopedKey)
	case t.Owner != q.caller && t.Owner != "" && q.caller != "":
		w.Fail("%s of %q got the transaction %s of %q", q.id, q.caller, t.ID, t.Owner)
	case holder.committed && t.Owner != q.caller:
		w.Hit(replayedOwnerless)
	case holder.committed && t.Owner != q.owner:
		w.Hit(sharedAfterOwn)
	case holder.committed:
		w.Hit(replayed)
	default:
		w.Hit(blockedByHazard)
	}
	w.pending--
}
