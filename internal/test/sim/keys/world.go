// Package keys simulates requests that race for idempotency keys, over one to three shards, or across a growth.
//
// Two identities send each key many times, under different ids: all at once, while its holder is being forgotten, and
// long afterwards. Some keys also arrive without an identity, or at a node where authentication is optional.
// Participants vote no, time out, commit against the decision, and leave an action in doubt. An operator resolves the
// hazards, and frees keys. Leaders are killed or deposed, and each has an archive whose writer lags behind its replica.
//
// The auditor keeps its own table of holders, from the log and the participants. No transaction may begin while another
// with its key is open, has committed or has left a hazard, and every request must get a response that agrees with that.
// The operator can free the key of a doubted action, but never that of a branch which is known to have committed.
// A holder without an owner counts for every identity, and every holder counts for a request without an identity.
package keys

import (
	"cmp"
	"strconv"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

const (
	ms     = 1000
	second = 1000 * ms

	faultyUs = 60 * second  // clients send requests and faults occur for this long
	settleUs = 300 * second // every request must have its response this long afterwards
)

var (
	situations sim.Situations

	replayedFromMemory  = situations.New("a request got a committed holder from memory")
	replayedFromArchive = situations.New("a request got a committed holder from the archive")
	ranAfterAbort       = situations.New("a request waited for a holder that aborted")
	blockedByHazard     = situations.New("a hazard kept its key")
	ranAfterFreeing     = situations.New("a transaction began with a key that the operator had freed")
	freedAfterResolving = situations.New("the operator freed the key of a transaction that was already resolved")
	freeingRejected     = situations.New("the operator could not free the key of a branch that has committed")
	rejectedByLog       = situations.New("the log rejected the second of two BEGINs in flight")
	lookupOutdated      = situations.New("a holder was in neither the state nor the part of the archive that was read")
	waitCanceled        = situations.New("a request stopped waiting for an open holder")
	replayedOwnerless   = situations.New("an identity got a holder without an owner")
	rejectedByOwnerless = situations.New("the log rejected an identity's BEGIN because of a holder without an owner")
	sharedAfterOwn      = situations.New("a request with a shared key got the caller's own holder")
)

// options are the parameters that a seed draws.
type options struct {
	Shards                    int
	FailoverUs, ArchiveLagUs  int64
	NoPct, HangPct, HazardPct int   // of participants' responses
	GrowUs                    int64 // the cluster grows at the first entry after this time; 0 means never
}

// scopedKey is an idempotency key of one identity.
type scopedKey struct{ owner, key string }

type world struct {
	sim.World
	opt       options
	logs      []*shardLog
	lastToken shard.Token

	requests map[txnid.ID]*request
	pending  int
	holders  map[scopedKey]*request
	freed    map[scopedKey]bool

	forgottenMs uint64 // the latest timestamp of any forgotten id
}

// Run runs one seed.
func Run(seed uint64, lines *sim.Lines) sim.Result {
	w := &world{World: sim.NewWorld(seed, 11, lines), requests: map[txnid.ID]*request{}, holders: map[scopedKey]*request{}}
	w.freed = map[scopedKey]bool{}
	w.opt = options{
		Shards: 1 + w.IntN(3), FailoverUs: w.Every(75, 200*ms, 5*second), ArchiveLagUs: w.Every(80, ms, 2*second),
		NoPct: w.Pct(80, 60), HangPct: w.Pct(50, 30), HazardPct: w.Pct(40, 20),
	}
	if sim.Grows(seed) {
		w.opt.Shards, w.opt.GrowUs = 1, 1+w.UpTo(faultyUs/2)
		w.opt.HazardPct += 30 // few seeds grow, and some of them must have a hazard by then
	}
	w.Line("%+v", w.opt)
	return w.Run(w.run)
}

func (w *world) run() {
	for i := range uint32(w.opt.Shards) {
		l := &shardLog{w: w, index: i, state: txn.New(i, uint32(w.opt.Shards))}
		w.logs = append(w.logs, l)
		l.elect()
	}
	const forgottenAfterUs = txn.WatermarkLagMs * ms
	for n := range 8 {
		key, firstUs := "order/"+strconv.Itoa(n), w.UpTo(faultyUs/2)
		ownerlessPct := sim.Pick(w.Dice, 0, 30)
		for range 16 {
			delayUs := sim.Pick(w.Dice, w.UpTo(4*ms), w.UpTo(second), forgottenAfterUs+w.UpTo(2*second), w.UpTo(faultyUs/2))
			w.pending++
			caller := sim.Pick(w.Dice, "shop", "shop", "mall")
			owner := caller
			if w.Chance(ownerlessPct) {
				caller, owner = sim.Pick(w.Dice, caller, ""), ""
			}
			w.At(firstUs+delayUs, func() { w.newRequest(caller, scopedKey{owner, key}) })
		}
	}
	w.scheduleFailovers(w.logs)
	for w.pending > 0 {
		w.RunUntil(w.NowUs() + second)
		if w.NowUs() > faultyUs+settleUs {
			w.Fail("%d requests never got a final response", w.pending)
		}
	}
	w.auditWatermarks()
}

func (w *world) scheduleFailovers(logs []*shardLog) {
	for inUs := w.opt.FailoverUs; inUs > 0 && w.NowUs()+inUs < faultyUs; inUs += w.Around(w.opt.FailoverUs) {
		w.At(inUs, sim.Pick(w.Dice, logs...).elect)
	}
}

// fault returns true with the given probability, until the faults stop.
func (w *world) fault(pct int) bool { return w.NowUs() < faultyUs && w.Chance(pct) }

func (w *world) time() shard.Time {
	return shard.Time{MonoUs: 1 + w.NowUs(), WallMs: uint64(sim.StartMs + w.NowUs()/ms)}
}

// holderAgainst returns the request whose transaction must keep q from beginning, or nil.
func (w *world) holderAgainst(q *request) *request {
	if q.caller == "" {
		return cmp.Or(w.holders[scopedKey{"", q.key}], w.holders[scopedKey{"shop", q.key}], w.holders[scopedKey{"mall", q.key}])
	}
	return cmp.Or(w.holders[scopedKey{q.caller, q.key}], w.holders[scopedKey{"", q.key}])
}

// audit checks one effect of a committed entry.
func (w *world) audit(e *txn.Effect) {
	q := w.requests[e.ID]
	switch {
	case e.Kind == txn.EffectBegan:
		if holder := w.holderAgainst(q); holder != nil {
			w.Fail("%s began with the key %v, which %s holds (committed: %t, hazard: %t)",
				q.id, q.scopedKey, holder.id, holder.committed, holder.hazard)
		}
		w.holders[q.scopedKey] = q
		if w.freed[q.scopedKey] {
			w.Hit(ranAfterFreeing)
		}
	case e.Kind == txn.EffectBeginRejected && w.holders[q.scopedKey] != nil:
		w.Hit(rejectedByLog)
	case e.Kind == txn.EffectBeginRejected && w.holderAgainst(q) != nil:
		w.Hit(rejectedByOwnerless)
	case e.Kind == txn.EffectForgotten:
		w.forgottenMs = max(w.forgottenMs, e.ID.UnixMs())
	case e.Kind == txn.EffectDecided:
		q.committed = e.Txn.Abort == nil
	case e.Kind == txn.EffectEnded && !q.committed && !q.hazard:
		delete(w.holders, q.scopedKey)
	case e.Kind == txn.EffectEnded && !q.committed:
		q.resolveLater()
	case e.Kind == txn.EffectResolved:
		q.auditResolved(e)
	}
}

// serve returns the participant's response to a call.
func (w *world) serve(c *shard.Call) shard.ResponseKind {
	switch q := w.requests[c.ID]; {
	case w.fault(w.opt.HangPct):
		return shard.Indefinite
	case c.Phase == shard.PhaseDo && !q.hazard:
		q.hazard = true
		return shard.Indefinite
	case c.Phase == shard.PhaseDo:
		return shard.Refused
	case c.Phase == shard.PhasePrepare && q.votesNo:
		return shard.VoteNo
	case c.Phase == shard.PhasePrepare:
		return shard.VoteYes
	case c.Phase == shard.PhaseRollback && q.disobeys:
		q.hazard = true
		return shard.ReportsCommitted
	}
	return shard.Acknowledged
}
