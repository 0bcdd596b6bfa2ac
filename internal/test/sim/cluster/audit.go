package cluster

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// The auditor sees every entry when it first commits, and every call, message and response. It checks these invariants:
//
//   - An abort has a real cause: a no vote, a client's rollback, an older transaction, or a timeout that ran in full under the
//     leader that reports it. A failover therefore aborts nothing.
//   - "Not found" and "not decided" follow an entry that the responding node proposed after the request.
//   - Replicas have equal hashes at equal indexes, and no request waits at a shard that does not lead.
//   - When the faults stop, every transaction ends, no lock or claim remains, replicas equal a replay of the log, and every key
//     accepts an append and a read.

// group is the auditor of one shard. It holds the authoritative committed log and records what the
// shard's replicas did and reported.
type group struct {
	c     *Cluster
	shard int
	// seeds and firstVoters are set if a growth has created the shard.
	seeds       *txn.Seeds
	firstVoters *config

	committed   []rec    // log index i is committed[i-1]
	committedIn []uint64 // term of the replica that first committed each entry
	leaders     map[uint64]int
	maxTerm     uint64
	oracle      *txn.State          // applies each committed entry once and never restores a snapshot
	hashes      map[uint64][32]byte // state hashes at selected log indexes
	effects     []txn.Effect

	books    map[txnid.ID]*book
	open     []*book // begun and not yet ended
	said     map[saying]bool
	rolls    map[txnid.ID]bool // a client requested a rollback
	copies   map[txnid.ID]bool // the network duplicated a submission
	gaveWay  map[txnid.ID]bool // a leader received a message requesting that it yield
	claims   map[claim]uint64  // log index of the grant
	released map[txnid.ID]bool
	wounds   map[txnid.ID]uint64 // index at which an older transaction began to wait for its locks here
	changes  int                 // number of committed configurations
	latest   *config             // latest committed configuration
	removed  map[int]bool        // former members, which must not rejoin
}

// claim identifies a lock grant to a transaction whose home is another shard.
type claim struct {
	id      txnid.ID
	request uint32
	token   uint64
}

type saying struct {
	id txnid.ID
	k  shard.ResponseKind
}

// book is the auditor's record of a transaction.
type book struct {
	id                txnid.ID
	begun             uint64 // index of its BEGIN; 0 if none
	ready             uint64 // index of the grant or SEAL that allowed it to prepare
	decided           uint64
	revoked           uint64
	onePhase          bool
	told              bool // a client saw it as committed, possibly before the log recorded that
	committed         bool
	yes               map[uint32]bool // branches that must commit
	by                *leadership     // the leadership that proposed the decision
	asked             *leadership     // the first leadership that received the submission
	commitCalls, acks int
	ended             bool
	spread            map[int]bool    // other shards at which it has locks
	failed            map[uint64]bool // its home or lock shards that lost their leader while it was open across shards
}

func newGroup(c *Cluster, s int) *group {
	return &group{
		c: c, shard: s, leaders: map[uint64]int{}, hashes: map[uint64][32]byte{}, books: map[txnid.ID]*book{}, claims: map[claim]uint64{},
		released: map[txnid.ID]bool{}, wounds: map[txnid.ID]uint64{}, gaveWay: map[txnid.ID]bool{}, said: map[saying]bool{},
		rolls: map[txnid.ID]bool{}, copies: map[txnid.ID]bool{}, removed: map[int]bool{},
		oracle: txn.New(uint32(s), uint32(c.w.Options().Shards)),
	}
}

func (g *group) book(id txnid.ID) *book {
	b := g.books[id]
	if b == nil {
		b = &book{id: id}
		g.books[id] = b
	}
	return b
}

// leader returns the running Raft leader with the highest term, or nil if there is none.
func (g *group) leader() (l *replica) {
	for _, n := range g.c.nodes {
		if r := n.reps[g.shard]; r != nil && r.sh != nil && r.role == leader && (l == nil || r.term > l.term) {
			l = r
		}
	}
	return l
}

// ---- Raft's safety properties

// elected checks that a term has at most one leader, and that the leader has every entry committed in
// earlier terms. It may lack entries committed in later terms, because delayed votes can elect it after
// a newer leader has taken over.
func (g *group) elected(r *replica) {
	w := g.c.w
	if was, ok := g.leaders[r.term]; ok {
		w.Fail("%s: n%d was already elected in this term", r, was)
	}
	g.leaders[r.term] = r.n.id
	g.maxTerm = max(g.maxTerm, r.term)
	last := uint64(len(g.committed))
	for last > 0 && g.committedIn[last-1] >= r.term {
		last--
	}
	if last > 0 && (r.last() < last || last >= r.first && r.termAt(last) != g.committed[last-1].term) {
		w.Fail("%s is elected without entry %d, which was committed in an earlier term", r, last)
	}
	g.c.w.Hit(Elected)
	g.c.w.Line("%s is elected", r)
	for _, b := range g.open {
		if b.decided > 0 && b.by != nil && b.by.term < r.term && b.committed && !b.ended {
			switch {
			case b.commitCalls == 0:
				g.c.w.Hit(ElectedBeforeFirstCommit)
			case b.acks > 0 && b.acks < len(b.yes):
				g.c.w.Hit(ElectedBetweenCommits)
			}
		}
	}
}

// committedAt checks that a committed entry is identical on all replicas and never changes.
func (g *group) committedAt(r *replica, index uint64, e *rec) {
	w := g.c.w
	if index <= uint64(len(g.committed)) {
		if !g.committed[index-1].same(e) {
			w.Fail("%s: entry %d committed in term %d conflicts with the one committed in term %d", r, index, e.term, g.committed[index-1].term)
		}
		return
	}
	if index != uint64(len(g.committed))+1 {
		w.Fail("%s: entry %d is committed after %d", r, index, len(g.committed))
	}
	g.committed, g.committedIn = append(g.committed, *e), append(g.committedIn, r.term)
	if e.term < g.maxTerm {
		g.c.w.Hit(CommittedAfterDeposed)
	}
	switch e.kind {
	case recConfig:
		g.c.w.Line("shard %d: members %v", g.shard, *e.config)
		g.reconfigured(e.config)
		g.changes++
		if g.changes > 1 && g.oracle.Live() > 0 {
			g.c.w.Hit(MembersChangedWithOpen)
		}
	case recData:
		g.durable(index, e)
	case recNoop:
	}
}

// holds checks that a snapshot ends at a committed entry.
func (g *group) holds(r *replica, index, term uint64) {
	if index > uint64(len(g.committed)) || g.committed[index-1].term != term {
		g.c.w.Fail("%s gets a snapshot of entry %d of term %d, which is not committed", r, index, term)
	}
}

// sameState checks that replicas have the same state at the same index. Unless sure is set, it checks
// only indexes for which a hash is already known.
func (g *group) sameState(r *replica, sure bool) {
	w := g.c.w
	if r.applied > uint64(len(g.committed)) {
		w.Fail("%s has applied entry %d, which is not committed", r, r.applied)
	}
	want, ok := g.hashes[r.applied]
	if !ok && !sure {
		return
	}
	if !ok {
		want = g.oracle.Hash()
		if r.applied < uint64(len(g.committed)) {
			want = g.replay(r.applied)
		}
		g.hashes[r.applied] = want
	}
	if r.sh.State().Hash() != want {
		w.Fail("%s: the state at entry %d differs from another replica's\n%s", r, r.applied, r.sh.State())
	}
}

func (g *group) replay(upTo uint64) [32]byte {
	st := g.firstState()
	var effects []txn.Effect
	for i := st.Applied(); i < upTo; i++ {
		if e := &g.committed[i]; e.kind == recData {
			if err := st.Apply(i+1, e.term, e.data, &effects); err != nil {
				g.c.w.Fail("replay of shard %d: %v", g.shard, err)
			}
			effects = effects[:0]
		}
	}
	return st.Hash()
}

// ---- leadership

// leaderLost records that a replica has crashed or lost its leadership.
func (g *group) leaderLost(r *replica) {
	if r.sh == nil || r.role != leader && !r.sh.Leading() && (r.lead == nil || !r.word.leads) {
		return
	}
	for _, o := range g.c.groups {
		for _, b := range o.open {
			if len(b.spread) == 0 || o != g && !b.spread[g.shard] {
				continue
			}
			if b.failed == nil {
				b.failed = map[uint64]bool{}
			}
			b.failed[uint64(g.shard)] = true
		}
	}
}

// leads checks that a shard leads only after it has applied a LEAD of its own term.
func (g *group) leads(r *replica) {
	if !r.word.leads || r.lead == nil || r.lead.term != r.word.term || r.sh.State().Term() != r.word.term {
		g.c.w.Fail("%s: the shard leads term %d before it has applied the LEAD that it proposed for it (%d)", r, r.word.term, r.sh.State().Term())
	}
	if shards := int(r.sh.State().Shards()); shards != r.n.shards {
		g.c.w.Fail("%s: a node of %d shards leads a cluster of %d", r, r.n.shards, shards)
	}
	if r.word.term > 1 && r.sh.State().Live() > 0 {
		g.c.w.Hit(LedWithOpen)
	}
	g.c.w.Line("%s: the shard leads", r)
}

// mayAct checks that only a leader sends calls and messages, and that a follower proposes nothing but
// its LEAD.
func (g *group) mayAct(r *replica, entries, calls, messages int) {
	if r.acted {
		return
	}
	if calls > 0 || messages > 0 {
		g.c.w.Fail("%s: a follower makes %d calls and sends %d messages", r, calls, messages)
	}
	if entries > 1 || entries > 0 && !r.word.leads {
		g.c.w.Fail("%s: a follower proposes", r)
	}
}

// superseded reports whether a LEAD of a later term than the replica's leadership has been committed.
func (g *group) superseded(r *replica) bool {
	return r.lead != nil && r.lead.term < g.oracle.Term()
}

// ---- final checks

// finalAudit checks that every replica's state equals a replay of the log from an empty state, and that
// every transaction has ended.
func (g *group) finalAudit() {
	w := g.c.w
	last := uint64(len(g.committed))
	if g.replay(last) != g.oracle.Hash() {
		w.Fail("shard %d: two replays of the log differ", g.shard)
	}
	if err := g.oracle.Check(); err != nil {
		w.Fail("shard %d: %v", g.shard, err)
	}
	l := g.leader()
	for _, id := range append(l.config().others(l.n.id), l.n.id) {
		r := g.c.nodes[id].reps[g.shard]
		if r.applied != last || r.sh.State().Hash() != g.oracle.Hash() {
			w.Fail("%s: final state does not match the log", r)
		}
		if n := len(r.waiting); n > 0 && r != l {
			w.Fail("%s: %d requests wait at a follower", r, n)
		}
	}
	for id, b := range g.books { // order does not matter: any match fails the run
		if b.begun > 0 && !b.ended || b.decided == 0 && b.begun > 0 {
			w.Fail("shard %d: %s has not ended", g.shard, id)
		}
	}
}
