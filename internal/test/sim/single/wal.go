package single

import (
	"bytes"
	"encoding/binary"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// walLog models the replicated log of one shard: the durable entries, the proposals that are not yet
// durable, and the latest snapshot. It retains all entries and applies them to an oracle that never
// crashes or restores from a snapshot.
type walLog struct {
	full     []logged // all committed entries; log index i is full[i-1]
	inFlight []*proposal
	stale    []*proposal // proposals of a lost leadership that may still be appended in a later term

	snapshot      []byte
	snapshotIndex uint64
	applied       uint64 // last index applied by the current process
	ordinal       uint64 // ordinal of the latest own proposal that the process has applied
	lastCommitUs  int64
	applying      bool
	applyLife     uint64
	oracle        *txn.State
	scratch       []byte
	effects       []txn.Effect
}

type logged struct {
	term    uint64
	data    []byte
	life    uint64 // life of the process that proposed the entry
	ordinal uint64
	lead    bool
}

type proposal struct {
	data    []byte
	life    uint64
	ordinal uint64
	since   uint64 // leadSince of the leadership that made the proposal
	lead    bool
	void    bool
}

func (h *home) propose(data []byte) {
	h.proposals++
	p := &proposal{data: data, life: h.life, ordinal: h.proposals, since: h.leadSince}
	var decides bool
	p.lead, decides = h.audit.proposed(data)
	if decides {
		h.w.aim(h)
	}
	h.w.trace("propose", "", txnid.ID{}, uint64(len(data)))
	h.log.inFlight = append(h.log.inFlight, p)
	h.log.lastCommitUs = max(h.log.lastCommitUs, h.w.NowUs()+h.w.UpTo(h.w.opt.CommitDelayUs))
	h.w.At(h.log.lastCommitUs-h.w.NowUs(), func() {
		if p.void || p.life != h.life {
			return
		}
		h.log.inFlight = h.log.inFlight[1:]
		h.commit(p)
	})
}

// commit makes a proposal durable in the current term.
func (h *home) commit(p *proposal) {
	e := logged{term: h.term, data: p.data, life: p.life, ordinal: p.ordinal, lead: p.lead}
	h.log.full = append(h.log.full, e)
	index := uint64(len(h.log.full))
	h.w.traceEntry(index, e.data)
	h.audit.durable(index, &e, func() {
		h.log.effects = h.log.effects[:0]
		if err := h.w.ApplyTo(h.log.oracle, index, e.term, e.data, &h.log.effects); err != nil {
			h.w.Fail("the oracle cannot apply entry %d: %v", index, err)
		}
		h.hashed(h.log.oracle)
	})
	h.applyLater()
}

// hashed hashes any state that the last entry captured in st, which is the oracle or a replay. The hashes
// that the process writes to the log are then verified against st as well.
func (h *home) hashed(st *txn.State) {
	for i := range h.log.effects {
		if e := &h.log.effects[i]; e.Kind == txn.EffectVerify {
			if _, err := st.Hashed(e.Index, e.Capture.Hash()); err != nil {
				h.w.Fail("%v", err)
			}
		}
	}
}

// applyLater delivers committed entries to the process in order, after a delay.
func (h *home) applyLater() {
	l := &h.log
	if l.applying && l.applyLife == h.life || h.sh == nil || l.applied == uint64(len(l.full)) {
		return
	}
	l.applying, l.applyLife = true, h.life
	life := h.life
	h.w.At(h.w.UpTo(h.w.opt.ApplyDelayUs), func() {
		if h.life != life {
			return
		}
		l.applying = false
		for n := 1 + h.w.IntN(4); n > 0 && l.applied < uint64(len(l.full)); n-- {
			h.apply()
		}
		h.actLater()
		h.applyLater()
	})
}

func (h *home) apply() {
	l := &h.log
	e := &l.full[l.applied]
	index := l.applied + 1
	// The entry's bytes are valid only during Apply. Overwrite them afterwards to catch retained references.
	l.scratch = append(l.scratch[:0], e.data...)
	err := h.sh.Apply(h.w.time(), index, e.term, l.scratch)
	for i := range l.scratch {
		l.scratch[i] = 0xAA
	}
	if err != nil {
		h.w.Fail("apply entry %d: %v", index, err)
	}
	l.applied = index
	if e.life == h.life {
		l.ordinal = max(l.ordinal, e.ordinal)
	}
	h.w.trace("apply", "", txnid.ID{}, index)
	h.audit.applied(e)
	if h.w.healed || !h.w.Chance(h.w.opt.RegistryLagPct) {
		h.publish()
	}
	if h.log.applied == uint64(len(h.log.full)) && h.w.IntN(8) == 0 {
		h.verify()
	}
}

// verify compares the process's state with that of the oracle, which has applied the whole log starting
// from an empty state.
func (h *home) verify() {
	if h.log.applied != uint64(len(h.log.full)) {
		return
	}
	if err := h.sh.State().Check(); err != nil {
		h.w.Fail("state at entry %d: %v", h.log.applied, err)
	}
	if h.sh.State().Hash() != h.log.oracle.Hash() {
		h.w.Fail("state restored from a snapshot and the log's tail differs from a replay of the whole log at entry %d:\n"+
			"--- process\n%s--- replay\n%s",
			h.log.applied, h.sh.State(), h.log.oracle)
	}
}

// replay applies the whole log to an empty state and compares the result with the oracle.
func (h *home) replay() {
	st := txn.New(h.cfg.Shard, h.cfg.Shards)
	for i := range h.log.full {
		h.log.effects = h.log.effects[:0]
		if err := st.Apply(uint64(i+1), h.log.full[i].term, h.log.full[i].data, &h.log.effects); err != nil {
			h.w.Fail("replay of entry %d: %v", i+1, err)
		}
		h.hashed(st)
	}
	if st.Hash() != h.log.oracle.Hash() {
		h.w.Fail("two replays of the same log differ")
	}
}

// takeSnapshot captures the state now and serializes it later, while the state keeps changing.
func (h *home) takeSnapshot() {
	if h.sh == nil || h.log.applied == h.log.snapshotIndex {
		return
	}
	c, index, life := h.sh.State().Capture(), h.log.applied, h.life
	hash := h.sh.State().Hash()
	h.w.trace("capture", "", txnid.ID{}, index)
	h.w.At(h.w.UpTo(300_000), func() {
		if h.life != life || index <= h.log.snapshotIndex {
			return
		}
		var buf bytes.Buffer
		if err := c.Write(func(b []byte) error { buf.Write(b); return nil }); err != nil {
			h.w.Fail("write snapshot: %v", err)
		}
		st, err := txn.Restore(h.cfg.Shard, h.cfg.Shards, buf.Bytes())
		if err != nil {
			h.w.Fail("cannot restore the snapshot at entry %d: %v", index, err)
		}
		if st.Hash() != hash {
			h.w.Fail("snapshot of entry %d changed after it was captured", index)
		}
		h.log.snapshot, h.log.snapshotIndex = buf.Bytes(), index
		h.w.trace("snapshot", "", txnid.ID{}, index)
	})
}

// crash makes a random prefix of the in-flight proposals durable and drops the rest.
func (l *walLog) crash(h *home) {
	l.finishPrefix(h)
	l.stale = nil
	l.applying = false
}

// abandon ends a leadership without a crash. Each in-flight proposal becomes durable in the old term, is
// lost, or may be appended in a later term.
func (l *walLog) abandon(h *home) {
	rest := l.finishPrefix(h)
	for _, p := range rest {
		if h.w.Chance(50) {
			q := *p
			q.void = false
			l.stale = append(l.stale, &q)
		}
	}
}

func (l *walLog) finishPrefix(h *home) []*proposal {
	k := int(h.w.UpTo(int64(len(l.inFlight))))
	list := l.inFlight
	l.inFlight = nil
	for i, p := range list {
		p.void = true
		if i < k {
			h.commit(p)
		}
	}
	return list[k:]
}

// placeStale appends the leftover proposals of a lost leadership in the new term, either before its LEAD
// or some time after it.
func (l *walLog) placeStale(h *home) {
	stale := l.stale
	l.stale = nil
	life, term := h.life, h.term
	for _, p := range stale {
		if h.w.Chance(40) {
			h.commit(p)
			continue
		}
		h.w.At(h.w.Around(300_000), func() {
			if h.life == life && h.term >= term && h.leads {
				h.w.trace("stale append", "", txnid.ID{}, p.ordinal)
				h.commit(p)
			}
		})
	}
}

// loseSome drops a random subset of the in-flight proposals, so one may fail while the next succeeds.
func (l *walLog) loseSome(h *home) {
	pct := 30 + h.w.IntN(71)
	kept := l.inFlight[:0]
	for _, p := range l.inFlight {
		if h.w.Chance(pct) {
			p.void = true
		} else {
			kept = append(kept, p)
		}
	}
	l.inFlight = kept
}

func headerTerm(data []byte) uint64 { return binary.BigEndian.Uint64(data[1:]) }
