package cluster

import (
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/salvage"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// This file restores from survivors. It copies the disks of replicas while the cluster runs, as if their nodes had been
// cut off at that moment. The cluster goes on, and may overwrite their tails. Later it is taken to be lost, and a backup
// is salvaged from copies of different ages. The restored cluster runs beside the old one, which does not notice.
//
// No uncommitted entry may count as committed, and locks that are still needed must be held. The restored cluster runs against
// copies of the participants, and must report every outcome that differs from the old cluster's.

// The situations that a batch of RunSurvivors must reach.
var (
	survivorSituations sim.Situations

	Salvaged            = survivorSituations.New("cluster restored from survivors")
	QuorumSurvived      = survivorSituations.New("survivors prove a commit by their number")
	TailUncommitted     = survivorSituations.New("salvaged tail that was not committed")
	TailLost            = survivorSituations.New("salvaged tail that the old cluster has overwritten")
	TailDecidedOpposite = survivorSituations.New("decision in a salvaged tail that the old cluster has reversed")
	LockRebuilt         = survivorSituations.New("lock that its shard's log lacked")
	ClaimDropped        = survivorSituations.New("claim of a transaction that its home lacked or had ended")
)

const (
	copyEveryUs       = 10_000
	salvageEveryUs    = 250_000
	maxSalvages       = 16
	maxContradictions = 2
	keptCopies        = 16 // for each shard
)

// RunSurvivors runs one seed, and restores from survivors several times meanwhile.
func RunSurvivors(seed uint64, lines *sim.Lines) sim.Result {
	opt := sessions.Options{
		Transactions: 40, Clients: 5, Services: 2, Keys: 3, Shards: 1 + int(seed%4), NoPct: 4, SilentPct: 1, Moves: seed%3 == 0,
		CalmAtUs: 10_000_000,
	}
	r := sessions.RunOn(seed, opt, lines, func(w *sessions.World) sessions.Cluster {
		c := build(w, false)
		s := &survivors{c: c, copies: make([][]survival, len(c.groups))}
		c.every(copyEveryUs, s.copyDisks)
		c.every(copyEveryUs, s.contradict)
		c.every(salvageEveryUs, s.restore)
		return c
	})
	return r.Judged()
}

type survivors struct {
	c              *Cluster
	copies         [][]survival // by shard
	restores       int
	contradictions int
}

// A survival is what is left of a shard: the disks of some of its replicas.
type survival []disk

type disk struct {
	salvage.Replica
	snap saved
	log  []rec // the entries after snap
}

func diskOf(r *replica) disk {
	last := max(min(r.synced, r.last()), r.snap.index)
	d := disk{snap: r.snap, log: slices.Clone(r.log[r.snap.index-r.first : last-r.first])}
	d.Replica = salvage.Replica{Member: r.n.String(), Term: r.term, LastIndex: last, LastTerm: r.termAt(last)}
	if at := r.configBefore(last); at.config != nil {
		d.VotersIndex = at.index
		for _, id := range at.config.voters {
			d.Voters = append(d.Voters, r.g.c.nodes[id].String())
		}
	}
	return d
}

// copyDisks copies one or two replicas of a shard. It prefers one whose last entry is not committed.
func (s *survivors) copyDisks() {
	w := s.c.w
	g := s.c.groups[w.IntN(len(s.c.groups))]
	var all survival
	for _, n := range s.c.nodes {
		if r := n.reps[g.shard]; r != nil && r.synced > 1 {
			all = append(all, diskOf(r))
		}
	}
	if len(all) == 0 {
		return
	}
	w.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if i := slices.IndexFunc(all, func(d disk) bool { return !g.hasCommitted(d.LastIndex, d.LastTerm) }); i >= 0 {
		all[0], all[i] = all[i], all[0]
	}
	kept := append(s.copies[g.shard], all[:min(len(all), 1+w.IntN(4)/3)])
	if len(kept) > keptCopies { // drop any one, so that some copies get old
		at := w.IntN(len(kept))
		kept = slices.Delete(kept, at, at+1)
	}
	s.copies[g.shard] = kept
}

// contradict cuts off a leader, and has it abort a transaction that its successor is likely to commit.
func (s *survivors) contradict() {
	c := s.c
	g := c.groups[c.w.IntN(len(c.groups))]
	l := g.leader()
	if s.contradictions == maxContradictions || l == nil || l.n.paused || !l.sh.Leading() || len(l.config().voters) < 3 {
		return
	}
	for _, id := range l.sh.State().LiveIDs() {
		if t := l.sh.State().Get(id); t.Status != txn.Preparing || t.Interactive || t.OnePhase {
			continue
		}
		s.contradictions++
		c.isolate(l.n, true, true)
		c.lastToken++
		g.rolls[id] = true
		rollback := &shard.Rollback{Token: c.lastToken, ID: id}
		c.route(l.n, &request{c: c, id: id, token: c.lastToken, ev: rollback, answer: func(*shard.Reply) {}, entry: l.n}, 0)
		return
	}
}

func (g *group) hasCommitted(index, term uint64) bool {
	return index == 0 || index <= uint64(len(g.committed)) && g.committed[index-1].term == term
}

// pick chooses what survives of a shard. It prefers a copy that the old cluster has overwritten since.
func (s *survivors) pick(g *group) survival {
	copies := s.copies[g.shard]
	overwritten := func(v survival) bool {
		return v[0].LastIndex <= uint64(len(g.committed)) && !g.hasCommitted(v[0].LastIndex, v[0].LastTerm)
	}
	if i := slices.IndexFunc(copies, overwritten); i >= 0 && s.c.w.IntN(4) > 0 {
		return copies[i]
	}
	if s.c.w.IntN(2) == 0 {
		return copies[len(copies)-1]
	}
	return copies[s.c.w.IntN(len(copies))]
}

func (s *survivors) restore() {
	c, w := s.c, s.c.w
	if s.restores == maxSalvages || slices.ContainsFunc(s.copies, func(copies []survival) bool { return len(copies) == 0 }) {
		return
	}
	states, tails := make([]*txn.State, len(c.groups)), make([][]txn.LogEntry, len(c.groups))
	claims := make([][]txnid.ID, len(c.groups))
	for i, g := range c.groups {
		part := g.salvage(s.pick(g))
		if part.LastMs == 0 {
			return // the shard is missing
		}
		states[i], tails[i], claims[i] = g.decode(snapshotOf(part.State)), part.Tail, part.State.ForeignClaims()
	}
	s.restores++
	w.Hit(Salvaged)
	if err := txn.Reconcile(states, tails); err != nil {
		w.Fail("reconcile: %v", err)
	}
	if slices.ContainsFunc(states, func(st *txn.State) bool { return !st.Booted() }) {
		return // a shard's first entry was stale
	}
	change := txn.RestoreOptions{Cluster: [16]byte{1}, Incarnation: 2, ExpireMs: uint64(sim.StartMs + w.NowUs()/1000)}
	states, err := txn.PlanRestore(states, change)
	if err != nil {
		w.Fail("restore: %v", err)
	}
	for i, g := range c.groups {
		states[i] = g.decode(snapshotOf(states[i]))
	}
	if name := rejectedService(states); name != "" {
		w.Fail("a restored shard rejects the registered service %s", name)
	}
	for i, g := range c.groups {
		g.checkDecisions(states[i])
		g.checkLocks(states, claims[i])
	}
	runRestored(c, states)
}

func snapshotOf(st *txn.State) (b []byte) {
	_ = st.Capture().Write(func(chunk []byte) error { b = append(b, chunk...); return nil }) // fails only if the callback does
	return b
}

func (g *group) decode(snapshot []byte) *txn.State {
	if len(snapshot) == 0 {
		return txn.New(uint32(g.shard), uint32(len(g.c.groups)))
	}
	st, err := txn.Restore(uint32(g.shard), uint32(len(g.c.groups)), snapshot)
	if err != nil {
		g.c.w.Fail("salvaged shard %d: %v", g.shard, err)
	}
	return st
}

// salvage reads the shard from its survivors, and checks that only committed entries are taken to be committed.
func (g *group) salvage(v survival) salvage.Shard {
	w := g.c.w
	replicas := make([]salvage.Replica, len(v))
	for i := range v {
		replicas[i] = v[i].Replica
	}
	elected, committed := salvage.Elect(replicas)
	d := &v[elected]
	var entries []txn.LogEntry
	for i, e := range d.log {
		if e.kind == recData {
			entries = append(entries, txn.LogEntry{Index: d.snap.index + 1 + uint64(i), Term: e.term, Data: e.data})
		}
	}
	part, err := salvage.Split(func() (*txn.State, error) { return g.decode(d.snap.state), nil }, entries, committed)
	if err == nil {
		err = part.Diverged
	}
	if err != nil {
		w.Fail("salvage shard %d: %v", g.shard, err)
	}
	w.Line("shard %d is salvaged from %s: %d entries after %d, %d in the tail", g.shard, d.Member, len(entries), d.snap.index, len(part.Tail))
	if committed > 0 && len(d.Voters) > 1 {
		w.Hit(QuorumSurvived)
	}
	for _, e := range entries[:len(entries)-len(part.Tail)] {
		// An entry that a quorum has stored is committed, even if no leader has noticed that yet.
		unnoticed := e.Index > uint64(len(g.committed)) && e.Index <= committed
		if !unnoticed && !g.hasCommitted(e.Index, e.Term) {
			w.Fail("shard %d: entry %d of term %d on %s is taken to be committed, but is not", g.shard, e.Index, e.Term, d.Member)
		}
	}
	g.noteTail(part)
	return part
}

// noteTail counts the situations that a tail reaches.
func (g *group) noteTail(part salvage.Shard) {
	w := g.c.w
	st := g.decode(snapshotOf(part.State))
	for _, e := range part.Tail {
		var effects []txn.Effect
		if err := st.Apply(e.Index, e.Term, e.Data, &effects); err != nil {
			w.Fail("shard %d: %v", g.shard, err)
		}
		switch {
		case e.Index > uint64(len(g.committed)):
			w.Hit(TailUncommitted)
		case !g.hasCommitted(e.Index, e.Term):
			w.Hit(TailLost)
		}
		for i := range effects {
			if f := &effects[i]; f.Kind == txn.EffectDecided && g.decidedOtherwise(f.Txn) {
				w.Hit(TailDecidedOpposite)
			}
		}
	}
}

// decidedOtherwise reports whether the old cluster has made the opposite of a transaction's decision.
func (g *group) decidedOtherwise(t *txn.Txn) bool {
	b := g.books[t.ID]
	return b != nil && b.decided > 0 && t.Status.Decided() && b.committed != (t.Abort == nil)
}

// checkDecisions checks that a restored shard starts with no decision that contradicts the old cluster's.
func (g *group) checkDecisions(st *txn.State) {
	for _, id := range slices.SortedFunc(maps.Keys(g.books), func(a, b txnid.ID) int { return slices.Compare(a[:], b[:]) }) {
		if t := st.Get(id); t != nil && g.decidedOtherwise(t) {
			g.c.w.Fail("%s is restored as %s, but the old cluster has decided the opposite", id, t.Status)
		}
	}
}

// checkLocks checks a restored lock table against the old cluster's. A transaction that still has its keys there must
// have them here too, if its restored home knows of the grant. salvaged are the claims from before the restore.
func (g *group) checkLocks(states []*txn.State, salvaged []txnid.ID) {
	w, st := g.c.w, states[g.shard]
	for _, id := range slices.Concat(salvaged, st.ForeignClaims()) {
		if t := states[id.Shard(uint32(len(states)))].Get(id); t == nil && st.ForeignClaim(id) != nil {
			w.Fail("restored shard %d has a claim of %s, which its home does not know", g.shard, id)
		} else if st.ForeignClaim(id) == nil {
			w.Hit(ClaimDropped)
		}
	}
	for _, home := range g.c.groups {
		for _, id := range states[home.shard].LiveIDs() {
			t, old := states[home.shard].Get(id), home.oracle.Get(id)
			if old == nil || !holdsAll(t) || !holdsAll(old) || t.Token != old.Token || t.Keys != old.Keys {
				continue
			}
			for _, key := range g.oracle.HeldKeys(id, "", txn.MaxNeeds) {
				if !needsKey(t, key) || !needsKey(old, key) {
					continue
				}
				covers := func(held string) bool { return strings.HasPrefix(key+"/", held+"/") }
				if !slices.ContainsFunc(st.HeldKeys(id, "", txn.MaxNeeds), covers) {
					w.Fail("restored shard %d does not lock %s for %s\n%s", g.shard, key, id, st)
				}
				if home != g && !slices.Contains(salvaged, id) {
					w.Hit(LockRebuilt)
				}
			}
		}
	}
}

// holdsAll reports whether a transaction has been granted every key that it has requested.
func holdsAll(t *txn.Txn) bool {
	return t.Token != 0 && !t.StepPending && t.Abort == nil && !t.Status.Ended()
}

func needsKey(t *txn.Txn, key string) bool {
	return !t.Status.Decided() || t.FinishingAt(lock.Service(key))
}

// rejectedService returns a registered service that some shard does not admit, or "".
func rejectedService(states []*txn.State) string {
	for _, v := range states[0].Services() {
		if !v.Draining && slices.ContainsFunc(states, func(st *txn.State) bool { return st.BranchRejection(v.Name, v.Generation) != "" }) {
			return v.Name
		}
	}
	return ""
}
