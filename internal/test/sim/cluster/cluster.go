package cluster

import (
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// Cluster holds all nodes and shards of a run. It implements sessions.Cluster.
type Cluster struct {
	w      *sessions.World
	opt    Options
	asks   bool // clients query each other's transactions, so no extra rollbacks may be injected
	nodes  []*node
	groups []*group
	growth *growth // nil if the number of shards never changes

	cut      [][]bool // cut[from][to] is true if that link is down
	minority map[int]bool
	splits   int
	replaces int // number of nodes lost permanently

	lastToken shard.Token
	// lateUntilUs is when every delayed message has arrived and has had time to take effect.
	lateUntilUs int64
}

func build(w *sessions.World, asks bool) *Cluster {
	c := &Cluster{w: w, opt: Swarm(w.Dice), asks: asks}
	if asks { // the final status queries need every outcome to be retained
		c.opt.Retained = 100_000
		c.opt.ClockMs = 20_000 // ids are generated once and never replaced, so limit clock skew
	}
	c.found(func(shard int) (voters []int) {
		for i := range min(c.opt.Replicas, c.opt.Nodes) {
			voters = append(voters, (shard+i)%c.opt.Nodes)
		}
		return voters
	})
	return c
}

// found creates the initial nodes and the shards with their first voters, and starts the nodes and the faults.
func (c *Cluster) found(voters func(shard int) []int) {
	for range c.opt.Nodes {
		c.addNode()
	}
	for s := range c.w.Options().Shards {
		g := newGroup(c, s)
		c.groups = append(c.groups, g)
	}
	for s, g := range c.groups {
		cfg := &config{voters: voters(s)}
		slices.Sort(cfg.voters)
		for _, id := range cfg.voters {
			c.nodes[id].reps[s] = newReplica(c.nodes[id], g, cfg)
		}
		for _, n := range c.nodes {
			n.belief[s] = cfg.voters[0]
		}
	}
	for _, n := range c.nodes {
		n.start()
	}
	c.startFaults()
}

func (c *Cluster) addNode() *node {
	shards := c.w.Options().Shards
	n := &node{c: c, id: len(c.nodes), shards: shards, reps: make([]*replica, shards), belief: make([]int, shards)}
	n.offsetUs = c.w.UpTo(1_000_000_000)
	if c.opt.ClockPct > 0 && c.w.IntN(100) < c.opt.ClockPct {
		n.ppm = c.w.UpTo(100_000) - 50_000
		n.wallMs = c.w.UpTo(2*c.opt.ClockMs) - c.opt.ClockMs
		c.w.Hit(ClocksDiffer)
		if abs(n.wallMs) > 60_000 {
			c.w.Hit(ClocksFarApart)
		}
	}
	if c.w.IntN(4) == 0 {
		n.slowUs = c.opt.SlowUs
	}
	c.nodes = append(c.nodes, n)
	for i := range c.cut {
		c.cut[i] = append(c.cut[i], false)
	}
	c.cut = append(c.cut, make([]bool, len(c.nodes)))
	return n
}

func abs(n int64) int64 { return max(n, -n) }

// ---- clients

// request is a client request, which may be forwarded between nodes.
type request struct {
	c        *Cluster
	id       txnid.ID
	token    shard.Token
	ev       shard.Event
	answer   func(*shard.Reply)
	answered bool
	shards   int // the number for which its locks were divided
	entry    *node
	at       *replica // the replica at which it waits
	life     int
	lead     *leadership // the leadership that accepted it
	ordinal  uint64      // number of proposals that lead had made by then
}

// done delivers the first response to the client and ignores later ones.
func (q *request) done(rep *shard.Reply) {
	if q.answered {
		return
	}
	q.answered = true
	q.answer(rep)
}

// Ask implements sessions.Cluster. The request goes to a random node and may be lost.
func (c *Cluster) Ask(id txnid.ID, ev func(shard.Token) shard.Event, answer func(*shard.Reply)) {
	w := c.w
	c.lastToken++
	q := &request{c: c, id: id, token: c.lastToken, ev: ev(c.lastToken), answer: answer}
	nodes := c.alive()
	n := nodes[w.IntN(len(nodes))]
	patience := []int64{400_000, 2_000_000, 8_000_000}[w.IntN(3)]
	w.At(patience+w.UpTo(patience), func() { q.giveUp() })
	if _, ok := q.ev.(*shard.Submit); ok && !c.asks && w.Chance(c.opt.MeddlePct) { // another client rolls it back
		w.At(w.UpTo(400_000), func() {
			c.Ask(id, func(t shard.Token) shard.Event { return &shard.Rollback{Token: t, ID: id} }, func(*shard.Reply) {})
		})
	}
	copies := []*request{q}
	if _, ok := q.ev.(*shard.Rollback); ok {
		c.groups[id.Shard(uint32(len(c.groups)))].rolls[id] = true
	}
	switch q.ev.(type) {
	case *shard.Submit, *shard.Get, *shard.Rollback: // these are idempotent, so they may be duplicated
		if w.Chance(c.opt.DoublePct) {
			c.lastToken++
			copies = append(copies, &request{c: c, id: id, token: c.lastToken, ev: ev(c.lastToken), answer: func(*shard.Reply) {}})
			if _, ok := q.ev.(*shard.Submit); ok {
				c.groups[id.Shard(uint32(len(c.groups)))].copies[id] = true
			}
		}
	}
	for _, q := range copies {
		q.entry, q.shards = n, len(c.groups)
		if w.Chance(c.opt.LossPct) {
			continue
		}
		delay := 50 + w.UpTo(c.opt.DelayUs)
		if w.Chance(c.opt.LatePct) {
			delay = c.late(w.UpTo(c.opt.LateUs))
		}
		w.At(delay, func() {
			if !n.up { // connection refused
				w.At(w.UpTo(2_000), func() { q.done(nil) })
				return
			}
			n.do(n.life, false, func() { c.route(n, q, 0) })
		})
	}
}

// Duplicated implements sessions.Cluster.
func (c *Cluster) Duplicated(id txnid.ID) bool {
	return c.groups[id.Shard(uint32(len(c.groups)))].copies[id]
}

// late records that a message is delayed, and returns the delay. A delayed request, such as the removal of a service, takes
// effect although its client has given up. So the cluster is not quiet until a second after it has arrived.
func (c *Cluster) late(delayUs int64) int64 {
	c.lateUntilUs = max(c.lateUntilUs, c.w.NowUs()+delayUs+1_000_000)
	return delayUs
}

// maxHops limits how often a request is forwarded between nodes.
const maxHops = 2

// route passes a request to the node that n believes to lead the request's shard.
func (c *Cluster) route(n *node, q *request, hops int) {
	if q.at != nil { // a connection delivers a request only once
		return
	}
	s := int(q.id.Shard(uint32(n.shards)))
	if q.shards != n.shards { // a real node would divide the locks itself; here, the client's retry does
		c.refuse(n, q, s)
		return
	}
	r := n.reps[s]
	if r != nil && r.sh != nil {
		if _, get := q.ev.(*shard.Get); get && !r.sh.Leading() && c.w.IntN(2) == 0 {
			if v := r.terminal(q.id); v != nil {
				c.w.Hit(TerminalToldByFollower)
				r.g.told(r, q, &shard.Reply{Token: q.token, View: v})
				c.back(n, q, &shard.Reply{Token: q.token, View: v})
				return
			}
		}
		if r.sh.Leading() || r.role == leader && c.w.IntN(2) == 0 {
			q.at, q.life = r, n.life
			if r.lead != nil {
				q.lead, q.ordinal = r.lead, r.lead.n
			}
			if _, ok := q.ev.(*shard.Submit); ok && r.sh.Leading() {
				if b := r.g.book(q.id); b.asked == nil {
					b.asked = r.lead
				}
			}
			r.waiting[q.token] = q
			r.step(q.ev)
			return
		}
	}
	to := n.leaderOf(s)
	if hops >= maxHops || to < 0 || to == n.id {
		c.refuse(n, q, s)
		return
	}
	c.w.Hit(Forwarded)
	c.send(n, to, false, func(m *node) { c.route(m, q, hops+1) })
	n.later(150_000, false, func() { // no response: the leader may be another node
		if !q.answered && q.at == nil && n.belief[s] == to {
			n.belief[s] = c.anyReplica(s)
		}
	})
}

// refuse rejects a request because the node knows of no leader.
func (c *Cluster) refuse(n *node, q *request, s int) {
	if c.minority[n.id] {
		c.w.Hit(MinorityRefused)
	} else {
		c.w.Hit(NoLeaderRefused)
	}
	if r := n.reps[s]; r == nil || r.leader < 0 {
		n.belief[s] = c.anyReplica(s)
	}
	c.back(n, q, &shard.Reply{Token: q.token, Err: reason.New(reason.NotReady, "try again", "no leader is known")})
}

func (c *Cluster) anyReplica(s int) int {
	var ids []int
	for _, n := range c.nodes {
		if n.reps[s] != nil {
			ids = append(ids, n.id)
		}
	}
	if len(ids) == 0 {
		return -1
	}
	return ids[c.w.IntN(len(ids))]
}

// back delivers a response to the client through the node that first received the request.
func (c *Cluster) back(n *node, q *request, rep *shard.Reply) {
	w := c.w
	if w.Chance(c.opt.LossPct) {
		return
	}
	client := func(*node) { w.At(w.UpTo(c.opt.DelayUs), func() { q.done(rep) }) }
	if n == q.entry {
		client(n)
		return
	}
	c.send(n, q.entry.id, false, client)
}

// giveUp times the request out at the client. The leader may or may not be notified.
func (q *request) giveUp() {
	if q.answered {
		return
	}
	c := q.c
	if r := q.at; r != nil && c.w.IntN(2) == 0 {
		r.n.do(q.life, false, func() {
			if r.sh == nil || r.waiting[q.token] != q {
				return
			}
			c.w.Hit(WaitGivenUp)
			cancel := &shard.Cancel{Token: q.token, ID: q.id}
			switch ev := q.ev.(type) {
			case *shard.PutService:
				cancel.Name = ev.Service.Name
			case *shard.DeleteService:
				cancel.Name = ev.Name
			}
			r.step(cancel)
			if r.waiting[q.token] != nil {
				c.w.Fail("%s: canceled request %d for %s got no reply", r, q.token, q.id)
			}
		})
	}
	q.done(nil)
}

func (r *replica) reply(rep *shard.Reply) {
	c := r.g.c
	q := r.waiting[rep.Token]
	if q == nil {
		c.w.Fail("%s replied to request %d, which is not pending", r, rep.Token)
	}
	delete(r.waiting, rep.Token)
	r.g.told(r, q, rep)
	c.back(r.n, q, rep)
}

func sorted(waiting map[shard.Token]*request) []*request {
	list := make([]*request, 0, len(waiting))
	for _, q := range waiting { // order does not matter: sorted below
		list = append(list, q)
	}
	sort.Slice(list, func(i, j int) bool { return list[i].token < list[j].token })
	return list
}

// ---- sessions.Cluster

// Committed implements sessions.Cluster. It also covers transactions that have since been forgotten.
func (c *Cluster) Committed(id txnid.ID) bool {
	b := c.groups[id.Shard(uint32(len(c.groups)))].books[id]
	return b != nil && b.committed && b.ended
}

// Home implements sessions.Cluster.
func (c *Cluster) Home(id txnid.ID) *txn.State {
	return c.groups[id.Shard(uint32(len(c.groups)))].oracle
}

// Quiet implements sessions.Cluster. It reports whether every shard has a leader, all replicas have
// applied the whole log, and no transaction is open or holds a lock.
func (c *Cluster) Quiet() bool {
	if c.w.NowUs() < c.lateUntilUs || c.awaitsGrowth() {
		return false
	}
	for _, g := range c.groups {
		l := g.leader()
		if l == nil || !l.sh.Leading() || len(l.queue) > 0 || l.commit != l.last() || l.commit != uint64(len(g.committed)) {
			return false
		}
		st := l.sh.State()
		if st.Live() > 0 || st.LockOwners() > 0 || len(st.ForeignClaims()) > 0 {
			return false
		}
		for _, id := range append(l.config().others(l.n.id), l.n.id) {
			r := c.nodes[id].reps[g.shard]
			if r == nil || r.sh == nil || r.restoring || r.applied != l.commit {
				return false
			}
		}
	}
	return true
}

// Audit implements sessions.Cluster.
func (c *Cluster) Audit() {
	c.w.Met[Nodes] += len(c.nodes)
	for _, g := range c.groups {
		g.finalAudit()
		c.w.Met[Entries] += len(g.committed)
	}
}

func (c *Cluster) String() string {
	var b strings.Builder
	for _, n := range c.nodes {
		fmt.Fprintf(&b, "%s up %v gone %v paused %v, believes in %v\n", n, n.up, n.gone, n.paused, n.belief)
		for _, r := range n.reps {
			if r == nil || r.sh == nil {
				continue
			}
			fmt.Fprintf(&b,
				"  shard %d role %d leader %d term %d log %d..%d synced %d commit %d applied %d config %v word %v leading %v waiting %d\n",
				r.g.shard, r.role, r.leader, r.term, r.first, r.last(), r.synced, r.commit, r.applied,
				r.config(), r.word, r.sh.Leading(), len(r.waiting))
			if r.sh.Leading() {
				b.WriteString(r.sh.String())
			}
		}
	}
	return b.String()
}
