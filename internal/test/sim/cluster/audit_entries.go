package cluster

import (
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file audits the effects of each entry when it is first committed.

// hashEvery is the number of entries between comparisons of the replicas' states.
const hashEvery = 32

// durable checks an entry when it is first committed.
func (g *group) durable(index uint64, e *rec) {
	w := g.c.w
	g.effects = g.effects[:0]
	if err := w.ApplyTo(g.oracle, index, e.term, e.data, &g.effects); err != nil {
		w.Fail("shard %d: cannot apply the log: %v", g.shard, err)
	}
	if index%8 == 0 {
		if err := g.oracle.Check(); err != nil {
			w.Fail("shard %d: %v\n%s", g.shard, err, g.oracle)
		}
	}
	if index%hashEvery == 0 {
		g.hashes[index] = g.oracle.Hash()
	}
	if computedIn, _, err := txn.Header(e.data); err != nil || computedIn != e.by.term {
		w.Fail("shard %d: entry %d has term %d in its header, want its leader's term %d", g.shard, index, computedIn, e.by.term)
	}
	if e.by.term != e.term && (len(g.effects) != 1 || g.effects[0].Kind != txn.EffectStale) {
		w.Fail("shard %d: entry %d was computed in term %d, appended in term %d, and is not ignored", g.shard, index, e.by.term, e.term)
	}
	w.Mix(index ^ e.term<<32 ^ uint64(g.shard)<<56)
	g.c.w.Line("shard %d: entry %d of term %d, proposed by n%d in term %d", g.shard, index, e.term, e.by.node, e.by.term)
	victims := map[txnid.ID]bool{}
	for i := range g.effects {
		f := &g.effects[i]
		switch f.Kind {
		case txn.EffectStale:
			g.c.w.Hit(StaleEntryIgnored)
			if e.term == g.oracle.Cut().Term {
				w.Hit(IgnoredAfterGrow)
			} else if e.by.term == e.term {
				w.Fail("shard %d: entry %d is ignored in its own term", g.shard, index)
			}
		case txn.EffectBegan:
			b := g.book(f.ID)
			if b.begun > 0 || b.decided > 0 {
				w.Fail("shard %d: %s begins twice, or after its end", g.shard, f.ID)
			}
			b.begun, b.onePhase = index, f.Txn.OnePhase
			for j := range f.Txn.Foreign {
				if b.spread == nil {
					b.spread = map[int]bool{}
				}
				b.spread[int(f.Txn.Foreign[j].Shard)] = true
			}
			g.open = append(g.open, b)
		case txn.EffectGranted, txn.EffectSealed:
			g.book(f.ID).ready = index
		case txn.EffectWounded, txn.EffectDeadlock:
			victims[f.ID] = true
		case txn.EffectDecided:
			g.decides(index, e, f.Txn, victims)
		case txn.EffectRevoked:
			b := g.book(f.ID)
			if b.revoked > 0 || b.decided > 0 {
				w.Fail("shard %d: %s is revoked twice, or after its end", g.shard, f.ID)
			}
			b.revoked = index
			g.happened(e, f.Txn, f.Txn.Revoked, victims)
		case txn.EffectDecisionIgnored:
			if f.Txn != nil && f.Txn.Status.Decided() {
				g.c.w.Hit(SecondDecisionIgnored)
			}
		case txn.EffectClaimGranted:
			g.claims[claim{f.ID, f.Request, f.Token}] = index
			if g.released[f.ID] {
				g.c.w.Hit(ClaimAfterRelease)
			}
		case txn.EffectReleased:
			g.released[f.ID] = g.released[f.ID] || f.Name == "" && !f.Waiting
		case txn.EffectYieldRequested:
			if _, ok := g.wounds[f.ID]; !ok {
				g.wounds[f.ID] = index
			}
		case txn.EffectVerify:
			if _, err := g.oracle.Hashed(f.Index, f.Capture.Hash()); err != nil {
				w.Fail("shard %d: %v", g.shard, err)
			}
		case txn.EffectAcked:
			g.book(f.ID).acks++
		case txn.EffectHazard:
			w.Fail("shard %d: hazard recorded for %s, although every participant follows the protocol", g.shard, f.ID)
		case txn.EffectEnded:
			b := g.book(f.ID)
			b.ended = true
			if len(b.failed) > 1 && b.failed[uint64(g.shard)] {
				g.c.w.Hit(BothSidesFailedOver)
			}
		case txn.EffectForgotten:
			if !g.book(f.ID).ended {
				w.Fail("shard %d: %s is forgotten before it has ended", g.shard, f.ID)
			}
			g.c.w.Hit(Forgotten)
		default: // the oracle's state covers the other effects
		}
	}
	w.Durable(g.effects)
	keep := g.open[:0]
	for _, b := range g.open {
		if !b.ended {
			keep = append(keep, b)
		}
	}
	g.open = keep
	if seeds := g.oracle.TakeSeeds(); seeds != nil {
		g.split(seeds)
	}
}

// decides checks that the first decision is final and that the reason given for an abort really occurred.
func (g *group) decides(index uint64, e *rec, t *txn.Txn, victims map[txnid.ID]bool) {
	w := g.c.w
	b := g.book(t.ID)
	if b.decided > 0 {
		w.Fail("shard %d: %s is decided twice", g.shard, t.ID)
	}
	if t.NeverBegun && b.asked != nil && b.asked != e.by {
		g.c.w.Hit(AbortBeatBegin)
	}
	b.decided, b.committed, b.by, b.yes = index, t.Abort == nil, e.by, map[uint32]bool{}
	g.c.w.Line("shard %d: %s: %s", g.shard, t.ID, t.Status)
	if l := g.leader(); l != nil {
		g.aim(l)
	}
	if e.term < g.maxTerm {
		g.c.w.Hit(DecidedAfterDeposed)
	}
	if t.Abort == nil {
		for i := range t.Branches {
			if t.Branches[i].Status != txn.BranchReadOnly {
				b.yes[uint32(i)] = true
				if !g.said[saying{t.ID, shard.VoteYes}] && t.Branches[i].Settled == nil {
					w.Fail("shard %d: %s committed without a yes vote", g.shard, t.ID)
				}
			}
		}
		if b.revoked > 0 {
			g.c.w.Hit(RevokedTooLate)
		}
		return
	}
	if b.told {
		w.Fail("shard %d: %s aborted after it was reported as committed", g.shard, t.ID)
	}
	if b.revoked == 0 { // the reason of a revoked transaction was checked at revocation
		g.happened(e, t, t.Abort, victims)
	}
}

// happened checks that the reason given for an abort really occurred.
func (g *group) happened(e *rec, t *txn.Txn, why *txn.Abort, victims map[txnid.ID]bool) {
	w := g.c.w
	since := e.atUs - e.by.ledUs // how long this leader has had the transaction
	if began, ok := e.by.began[t.ID]; ok {
		since = min(since, e.atUs-began)
	}
	happened := false
	switch why.Reason {
	case reason.ClientRollback:
		happened = g.rolls[t.ID] || t.NeverBegun
	case reason.VotedNo:
		happened = g.said[saying{t.ID, shard.VoteNo}]
	case reason.ExecutionLost:
		happened = g.said[saying{t.ID, shard.Lost}]
	case reason.ExecuteRefused:
		happened = g.said[saying{t.ID, shard.Refused}]
	case reason.ExecuteConflict:
		happened = g.said[saying{t.ID, shard.Conflict}]
	case reason.Timeout:
		happened = since >= int64(t.TimeoutMs)*1000
	case reason.LockTimeout:
		wait := int64(t.TimeoutMs) * 1000
		if strings.Contains(why.Message, "most of its timeout") { // it had too little time left to use a hot key
			wait /= 2
		} else if g.c.opt.LockWaitUs > 0 {
			wait = min(wait, g.c.opt.LockWaitUs)
		}
		happened = since >= wait
	case reason.IdleTimeout:
		happened = since >= int64(t.IdleMs)*1000
	case reason.Wounded, reason.Deadlock:
		happened = victims[t.ID] || g.gaveWay[t.ID] && e.by.asked[t.ID]
	}
	if !happened {
		w.Fail("shard %d: %s is aborted with %s (%s), which did not happen; its leader n%d of term %d had it for %d us",
			g.shard, t.ID, why.Reason, why.Message, e.by.node, e.by.term, since)
	}
}

// overwritten records that an uncommitted entry was truncated from a replica's log.
func (g *group) overwritten(e *rec) {
	if e.kind == recConfig {
		g.c.w.Hit(ConfigOverwritten)
	}
}
