package shard

import (
	"slices"

	"github.com/assent-tx/assent/internal/txn"
)

// Entries of the log: group commit without a timer. A batch closes when an append is free.

// batch is commands that go into the log together.
type batch struct {
	entry    []byte
	commands int // in entry
}

// proposals are what a leader has for the log.
type proposals struct {
	// The entry with LEAD is in lead until it is proposed, and in leadInFlight until it is applied.
	// Nothing else is proposed before that.
	lead, leadInFlight []byte

	// Commands are appended to open. It joins sealed, whose first is proposed next, when it is full
	// or an append is free. bytes are those of the commands in both.
	open   batch
	sealed []batch
	bytes  int

	// lazy has commands that ride on the next entry, and no header. Nobody waits for them: they
	// make an entry of their own only when the oldest, of lazySinceUs, has waited for AckLingerUs,
	// or when lazyUrgent says that somebody does wait.
	lazy        batch
	lazySinceUs int64
	lazyUrgent  bool

	// wantEntry says that a barrier waits for an entry, if only an empty one.
	wantEntry bool

	// inFlight are the entries that were proposed and are not applied yet, in the order of the log.
	// applyingOwn is true while the first of them is being applied, which has been taken out then.
	inFlight    [][]byte
	applyingOwn bool

	// proposed and applied count the entries of this leadership. The one with LEAD is none of them.
	proposed, applied uint64
}

// hurryLazy has the lazy commands proposed without delay, if there are any: somebody waits for one.
func (p *proposals) hurryLazy() { p.lazyUrgent = p.lazyUrgent || len(p.lazy.entry) > 0 }

// openEntry is the entry that takes the next command; pass the result to command.
func (s *Shard) openEntry() []byte {
	open := &s.proposals.open
	if len(open.entry) == 0 {
		size := 4096
		if flying := s.proposals.inFlight; len(flying) > 0 { // under load one is like the next
			size = max(size, min(len(flying[0])*5/4, 64<<10))
		}
		open.entry = make([]byte, txn.HeaderBytes, size)
	}
	return open.entry
}

// command takes the open entry back with one command appended to it.
func (s *Shard) command(entry []byte) {
	p := &s.proposals
	p.bytes += len(entry) - max(len(p.open.entry), txn.HeaderBytes)
	p.open.entry = entry
	p.open.commands++
	if len(entry) >= s.cfg.MaxEntryBytes {
		s.seal()
	}
}

func (s *Shard) seal() {
	p := &s.proposals
	p.sealed = append(p.sealed, p.open)
	p.open = batch{}
}

// lazyAck keeps an acknowledgement for whatever entry comes next. Losing it is
// harmless: the branch is told its decision again.
func (s *Shard) lazyAck(a txn.Ack) {
	s.lazyCommand(func(dst []byte) []byte { return txn.AppendAck(dst, a) })
}

// lazyCommand is lazyAck for another command that will be asked for again if it is lost.
func (s *Shard) lazyCommand(add func(dst []byte) []byte) {
	p := &s.proposals
	if len(p.lazy.entry) == 0 {
		p.lazySinceUs = s.now.MonoUs
	}
	p.lazy.entry = add(p.lazy.entry)
	p.lazy.commands++
}

func (s *Shard) fillEntries() {
	p := &s.proposals
	if p.lead != nil {
		s.propose(batch{p.lead, 1})
		p.lead, p.leadInFlight = nil, p.lead
	}
	if !s.leading {
		return
	}
	for s.mayPropose() && s.hasEntry() {
		if len(p.sealed) == 0 {
			s.openEntry()
			s.seal()
		}
		next := p.sealed[0]
		p.sealed = p.sealed[1:]
		p.bytes -= len(next.entry) - txn.HeaderBytes
		// Ahead of the others: what was acknowledged before they were asked for is over for them.
		next.entry = slices.Insert(next.entry, txn.HeaderBytes, p.lazy.entry...)
		next.commands += p.lazy.commands
		p.lazy, p.lazyUrgent, p.wantEntry = batch{entry: p.lazy.entry[:0]}, false, false
		p.inFlight = append(p.inFlight, next.entry)
		p.proposed++
		s.propose(next)
	}
}

// mayPropose: an append costs much the same whatever it carries, so a small one waits for
// the one before it, and takes along what comes meanwhile.
func (s *Shard) mayPropose() bool {
	p := &s.proposals
	if len(p.inFlight) == 0 {
		return true
	}
	return len(p.inFlight) < s.cfg.MaxAppendsInFlight && (len(p.sealed) > 0 || p.open.commands >= s.cfg.OverlapCommands)
}

func (s *Shard) propose(b batch) {
	txn.PutHeader(b.entry, s.term, s.now.WallMs)
	s.out.Entries = append(s.out.Entries, b.entry)
	s.notice(Notice{Kind: NoticeProposed, N: b.commands, Bytes: len(b.entry)})
}

func (s *Shard) hasEntry() bool {
	p := &s.proposals
	return len(p.sealed) > 0 || p.open.commands > 0 || p.wantEntry || len(p.lazy.entry) > 0 && s.lazyIsDue()
}

func (s *Shard) lazyIsDue() bool {
	p := &s.proposals
	return p.lazyUrgent || len(p.lazy.entry) >= s.cfg.MaxEntryBytes || s.now.MonoUs >= p.lazySinceUs+s.cfg.AckLingerUs
}
