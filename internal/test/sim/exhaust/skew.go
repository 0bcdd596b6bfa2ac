package exhaust

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// This file models two shards whose transactions lock keys at each other. A backup captures either shard at any moment, and
// the other at any later one. The restored cluster must end every transaction without a timeout.
//
// Messages and calls arrive in any order. To keep the search small, nothing is lost, leaders stay, a proposal commits at
// once, every branch casts its first vote, and a client that gets its mark commits.

// lockShards has the shard that keeps the keys of each service.
var lockShards = map[string]uint32{"a": 1, "b": 0, "db": 1}

const (
	skewTimeoutMs = 600_000
	// skewPatienceUs is how long resends and inquiries get to end what is left. It is far shorter than the timeout.
	skewPatienceUs = 10_000_000
)

// skew is one state of that model.
type skew struct {
	cfg      *Config
	ids      []txnid.ID
	shards   [2]*shard.Shard
	wakeUs   [2]int64
	nowUs    int64
	term     uint64
	messages []shard.Message
	calls    []shard.Call

	captured [2][]byte // the part of the backup that is taken first
	restored bool

	submitted, marked []bool          // by transaction
	rows              [][]sim.Outcome // by transaction and branch
}

func newSkew(cfg *Config) *skew {
	w := &skew{cfg: cfg, nowUs: startUs, submitted: make([]bool, len(cfg.Work)), marked: make([]bool, len(cfg.Work))}
	for t := range cfg.Work { // from the oldest to the youngest
		w.ids = append(w.ids, txnid.New(wallMs-uint64(len(cfg.Work)-t), [10]byte{}).WithHome(cfg.Work[t].Home, 2))
		w.rows = append(w.rows, make([]sim.Outcome, len(cfg.Work[t].Branches)))
	}
	w.start(nil)
	return w
}

// start starts both shards, from snapshots if there are any.
func (w *skew) start(snapshots [][]byte) {
	w.term++
	w.messages, w.calls = nil, nil
	for i := range w.shards {
		cfg := coreConfig(w.cfg, "p")
		cfg.Shard, cfg.Shards, cfg.Incarnation = uint32(i), 2, uint32(w.term)
		w.shards[i] = shard.New(cfg)
		if snapshots != nil {
			must(w.shards[i].Restore(snapshots[i]))
		}
		w.step(uint32(i), &shard.Lead{Term: w.term})
	}
}

func must(err error) {
	if err != nil {
		panic(violation{err.Error()})
	}
}

// step delivers an event, commits the proposals that follow from it, and fires the short timers.
func (w *skew) step(i uint32, ev shard.Event) {
	sh := w.shards[i]
	sh.Step(w.time(), ev)
	for {
		rd := sh.Ready()
		entries := slices.Clone(rd.Entries)
		w.messages, w.calls, w.wakeUs[i] = append(w.messages, rd.Messages...), append(w.calls, rd.Calls...), rd.WakeAtUs
		sh.Advance()
		for _, entry := range entries {
			must(sh.Apply(w.time(), sh.State().Applied()+1, w.term, entry))
		}
		switch {
		case len(entries) > 0:
		case w.wakeUs[i] > 0 && w.wakeUs[i] <= w.nowUs+shortUs:
			w.nowUs = max(w.nowUs, w.wakeUs[i])
			sh.Step(w.time(), &shard.Tick{})
		default:
			return
		}
	}
}

func (w *skew) time() shard.Time { return shard.Time{MonoUs: w.nowUs, WallMs: wallMs} }

// record returns a transaction as its home has it, or nil.
func (w *skew) record(t int) *txn.Txn { return w.shards[w.cfg.Work[t].Home].State().Get(w.ids[t]) }

func (w *skew) choices() (list []choice) {
	for t := range w.ids {
		switch rec := w.record(t); {
		case w.restored:
		case !w.submitted[t]:
			list = append(list, choice{kind: submit, a: int8(t)})
		case rec.Ready() && !w.marked[t]:
			list = append(list, choice{kind: commitLocally, a: int8(t)})
		}
	}
	for k := range w.messages {
		list = append(list, choice{kind: receive, a: int8(k)})
	}
	for k := range w.calls {
		list = append(list, choice{kind: deliver, a: int8(k)})
	}
	switch {
	case w.restored:
	case w.captured[0] == nil && w.captured[1] == nil:
		list = append(list, choice{kind: backUp, a: 0}, choice{kind: backUp, a: 1})
	default:
		list = append(list, choice{kind: restore})
	}
	return list
}

func (w *skew) explore(ch *choice) { w.take(ch) }

func (w *skew) take(ch *choice) {
	switch a := int(ch.a); ch.kind { //nolint:exhaustive // the other kinds belong to world
	case submit:
		w.submit(a)
	case commitLocally:
		w.marked[a] = true
		w.step(w.cfg.Work[a].Home, &shard.Seal{Token: shard.Token(len(w.ids) + a + 1), ID: w.ids[a], Wait: shard.WaitNone})
	case receive:
		m := w.messages[a]
		w.messages = slices.Delete(w.messages, a, a+1)
		w.step(m.To, &m)
	case deliver:
		c := w.calls[a]
		w.calls = slices.Delete(w.calls, a, a+1)
		w.serve(&c)
	case backUp:
		w.captured[a] = snapshotOf(w.shards[a].State())
	case restore:
		w.restore()
	}
}

func (w *skew) submit(t int) {
	home, b := w.cfg.Work[t].Home, w.cfg.begin(t, w.ids[t], 0)
	var parts [2][]lock.Need
	for _, n := range b.Locks {
		at := lockShards[lock.Service(n.Key)]
		parts[at] = append(parts[at], n)
	}
	b.TimeoutMs, b.Locks = skewTimeoutMs, parts[home]
	if needs := parts[1-home]; len(needs) > 0 {
		b.Foreign = []txn.LockPart{{Shard: 1 - home, Needs: needs}}
	}
	w.submitted[t] = true
	w.step(home, &shard.Submit{Token: shard.Token(t + 1), ID: b.ID, Digest: b.Digest, Begin: txn.AppendBegin(nil, b), Wait: shard.WaitNone})
}

// serve has a participant respond to a call. A branch that has not ended there must have its key when it is prepared.
func (w *skew) serve(c *shard.Call) {
	t := slices.Index(w.ids, c.ID)
	row := &w.rows[t][c.Branch]
	var answer shard.ResponseKind
	switch {
	case c.LocalCheck && w.marked[t]:
		answer = shard.ReportsCommitted
	case c.LocalCheck:
		answer = shard.ReportsRolledBack
	default:
		locked := slices.Contains(w.shards[lockShards[c.Service]].State().HeldKeys(c.ID, "", txn.MaxNeeds), c.Service+"/k")
		if c.Phase == shard.PhasePrepare && (*row == sim.Nothing || row.InDoubt()) && !locked {
			panic(violation{fmt.Sprintf("branch %d of t%d is prepared without its lock", c.Branch+1, t+1)})
		}
		if answer, *row = row.Told(c.Phase); answer == shard.Indefinite {
			answer = w.cfg.Work[t].Branches[c.Branch].Votes[0]
			*row = sim.Voted(answer, c.OnePhase)
		}
	}
	w.step(w.cfg.Work[t].Home, &shard.CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: answer})
}

// restore captures the second shard, and replaces the cluster. The participants keep their state.
func (w *skew) restore() {
	for i, sh := range w.shards {
		if w.captured[i] == nil {
			w.captured[i] = snapshotOf(sh.State())
		}
	}
	snapshots, err := txn.RestoreSnapshots(txn.RestoreOptions{Cluster: cluster, Incarnation: 2, ExpireMs: wallMs}, w.captured[:]...)
	must(err)
	w.captured, w.restored = [2][]byte{}, true
	clear(w.submitted) // clients send nothing to the restored cluster
	w.start(snapshots)
}

// rests lets the timers run. Every transaction must then have ended as its participants did, and have released its locks.
func (w *skew) rests() {
	for endUs := w.nowUs + skewPatienceUs; w.unfinished() != "" && w.nowUs < endUs; {
		if list := w.choices(); len(list) > 0 {
			w.take(&list[0])
			continue
		}
		w.nowUs += shard.DefaultConfig().ResendUs
		w.step(0, &shard.Tick{})
		w.step(1, &shard.Tick{})
	}
	if what := w.unfinished(); what != "" {
		panic(violation{"after the restore, only a timeout could end this:\n" + what})
	}
	for t := range w.ids {
		if rec := w.record(t); rec != nil && (rec.Abort == nil) != slices.Contains(w.rows[t], sim.Committed) {
			panic(violation{fmt.Sprintf("t%d is %s, but its branches are %s", t+1, rec.Status, w.rows[t])})
		}
	}
}

// unfinished prints a shard that has an open transaction or a claim, or returns "".
func (w *skew) unfinished() string {
	for _, sh := range w.shards {
		if st := sh.State(); st.Live() > 0 || len(st.ForeignClaims()) > 0 {
			return st.String()
		}
	}
	return ""
}

func (w *skew) fingerprint() [16]byte {
	b := fmt.Appendln(nil, w.restored, w.submitted, w.marked, w.rows, w.shards[0], w.shards[1])
	for i, snapshot := range w.captured {
		if snapshot != nil {
			st, err := txn.Restore(uint32(i), 2, snapshot)
			must(err)
			b = fmt.Appendln(b, "captured", st)
		}
	}
	var inFlight []string
	for k := range w.messages {
		inFlight = append(inFlight, fmt.Sprint(w.explain(choice{kind: receive, a: int8(k)}), w.messages[k].Token))
	}
	for k := range w.calls {
		inFlight = append(inFlight, w.explain(choice{kind: deliver, a: int8(k)}))
	}
	slices.Sort(inFlight)
	sum := sha256.Sum256(fmt.Append(b, inFlight))
	return [16]byte(sum[:16])
}

func (w *skew) explain(ch choice) string {
	switch ch.kind { //nolint:exhaustive // the other kinds belong to world
	case submit:
		return fmt.Sprintf("t%d is submitted", ch.a+1)
	case commitLocally:
		return fmt.Sprintf("the client of t%d commits with its mark", ch.a+1)
	case receive:
		m := &w.messages[ch.a]
		t := slices.Index(w.ids, m.ID)
		return fmt.Sprintf("shard %d receives %q for t%d, request %d, service %q", m.To, m.Kind, t+1, m.Request, m.Service)
	case deliver:
		c := &w.calls[ch.a]
		return fmt.Sprintf("%s serves the %s of t%d", c.Service, c.Phase, slices.Index(w.ids, c.ID)+1)
	case backUp:
		return fmt.Sprintf("the backup captures shard %d", ch.a)
	}
	return "the backup captures the other shard, and is restored"
}
