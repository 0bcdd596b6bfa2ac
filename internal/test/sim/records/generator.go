package records

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// Services are the names that the records use. In byte order, "a-b" lies between "a" and its keys.
var Services = []string{"a", "a-b", "c"}

var cluster = [16]byte{7}

// Generator draws the entries of one shard's log. It reads the state to make most of its records valid.
type Generator struct {
	State *txn.State // the caller applies each entry to it before drawing the next
	NowMs uint64     // the leader's clock
	Term  uint64

	intN          func(n int) int
	shard, shards uint32
	ids           []txnid.ID // of the transactions that records have tried to begin
	strangers     uint8      // counts the ids of other homes
	hashes        [][]byte   // a HASH record for each VERIFY

	// Each log draws these once, so that some logs have very few keys, or nothing but sagas.
	keys          []string
	modes         []lock.Mode
	maxOpen       int
	sagaPct       int
	contentionPct int
}

// NewGenerator returns the generator of an empty log. intN draws a number in [0, n). contentionPct percent of the entries
// advance transactions that compete for keys, and the others have any records.
func NewGenerator(shard, shards uint32, contentionPct int, intN func(n int) int) *Generator {
	return &Generator{
		State: txn.New(shard, shards), NowMs: sim.StartMs, Term: 1, intN: intN, shard: shard, shards: shards,
		keys:    []string{"a/1", "a/2", "c/1", "a/1/x", "c/2", "a", "a-b/1", "c"}[:3+intN(6)],
		modes:   []lock.Mode{lock.X, lock.S, lock.U, lock.C}[:1+intN(4)],
		maxOpen: 4 + intN(6), sagaPct: 30 + intN(71), contentionPct: contentionPct,
	}
}

// continuedIn returns a generator that continues the log in one shard of the grown cluster, whose first state is given.
func (g *Generator) continuedIn(shard uint32, seed *txn.State) *Generator {
	next := *g
	next.State, next.shard, next.shards, next.hashes = seed, shard, seed.Shards(), nil
	next.ids = slices.DeleteFunc(slices.Clone(g.ids), func(id txnid.ID) bool { return id.Shard(next.shards) != shard })
	return &next
}

// Lead returns the first entry of a new term, which also raises the log to the level.
func (g *Generator) Lead(level uint32) []byte {
	g.Term++
	return g.entry(g.boot(), lead(), txn.AppendLevel(nil, level))
}

// Next returns the next entry, which the caller must apply in g.Term.
func (g *Generator) Next() []byte {
	if g.chance(g.contentionPct) {
		g.NowMs += uint64(g.intN(3))
		return g.entry(g.contend())
	}
	g.NowMs += pick[uint64](g, 0, 1, 1_000, 15_000)
	if g.State.Level() >= txn.LevelClocks && g.chance(10) {
		g.NowMs += pick[uint64](g, 0, 120_000, 7_200_000)
		g.NowMs -= pick[uint64](g, 0, 120_000, 7_200_000)
	}
	var commands [][]byte
	if g.chance(8) {
		g.Term++
		commands = append(commands, lead())
	}
	for range g.intN(4) {
		commands = append(commands, g.command())
	}
	entry := g.entry(commands...)
	if g.chance(8) { // a deposed leader has computed it
		txn.PutHeader(entry, g.Term-1, g.NowMs)
	}
	return entry
}

// command returns a record of any kind. The record may need a higher level than the log has.
func (g *Generator) command() []byte {
	families := []func() []byte{g.beginning, g.step, g.decision, g.ending, g.action, g.registry, g.membership}
	if g.shards > 1 {
		families = append(families, g.betweenShards)
	}
	return pick(g, families...)()
}

// NoteHashes hashes the captures among an entry's effects, so that later records can log the hashes.
func (g *Generator) NoteHashes(effects []txn.Effect) {
	for _, e := range effects {
		if e.Kind == txn.EffectVerify {
			g.hashes = append(g.hashes, txn.AppendHash(nil, e.Index, e.Capture.Hash()))
		}
	}
}

// entry leaves out the commands that the log's level does not allow.
func (g *Generator) entry(commands ...[]byte) []byte {
	entry := new([txn.HeaderBytes]byte)[:]
	txn.PutHeader(entry, g.Term, g.NowMs)
	for _, command := range commands {
		if g.allows(command) {
			entry = append(entry, command...)
		}
	}
	return entry
}

func (g *Generator) allows(command []byte) bool {
	return txn.CommandLevel(command) <= max(g.State.Level(), txn.LevelSpread)
}

// sometimesIn puts some commands into a wrapper, if the level allows both.
func (g *Generator) sometimesIn(wrapper, command []byte) []byte {
	if wrapped := slices.Concat(wrapper, command); g.chance(25) && g.allows(command) && g.allows(wrapped) {
		return wrapped
	}
	return command
}

func (g *Generator) audited(action txn.AuditAction, subject string, command []byte) []byte {
	return g.sometimesIn(txn.AppendAudited(nil, &txn.Audit{Action: action, Subject: subject, By: "ops"}), command)
}

func (g *Generator) boot() []byte {
	return txn.AppendBoot(nil, txn.Boot{Cluster: cluster, Incarnation: 1, Shard: g.shard, Shards: g.shards})
}

func lead() []byte { return txn.AppendLead(nil, txn.Lead{Node: "n"}) }

// chance is false for the low numbers that a shrinking property test prefers.
func (g *Generator) chance(pct int) bool { return g.intN(100) >= 100-pct }

func (g *Generator) uint32N(n int) uint32 { return uint32(g.intN(n)) }

func pick[T any](g *Generator, list ...T) T { return list[g.intN(len(list))] }

// rarely returns the value, or more often the zero value.
func rarely[T any](g *Generator, value T) (zero T) {
	if g.chance(15) {
		return value
	}
	return zero
}

func (g *Generator) newID(atMs uint64) txnid.ID {
	n := len(g.ids)
	id := txnid.New(atMs, [10]byte{8: byte(n >> 8), 9: byte(n)}).WithHome(g.shard, g.shards)
	if g.shards == 1 { // spread the ids over the homes that a growth would give them
		id = id.WithHome(uint32(n%txn.MaxGrownShards), txn.MaxGrownShards)
	}
	g.ids = append(g.ids, id)
	return id
}

// skewedID usually returns a current id, and sometimes a past or future one.
func (g *Generator) skewedID() txnid.ID {
	return g.newID(pick(g, g.NowMs, g.NowMs, g.NowMs, g.NowMs-3_000, g.NowMs-20_000, g.NowMs+50_000))
}

// anyTxn usually returns an open transaction. It may also return an ended one, or a stand-in for an id without a record.
func (g *Generator) anyTxn() *txn.Txn {
	ids := g.State.LiveIDs()
	if len(ids) == 0 || g.chance(25) {
		ids = g.ids
	}
	if len(ids) == 0 || g.chance(8) {
		return &txn.Txn{ID: g.skewedID()}
	}
	id := pick(g, ids...)
	if t := g.State.Get(id); t != nil {
		return t
	}
	return &txn.Txn{ID: id}
}

// anyBranch returns the index of a branch, or rarely one past the last.
func (g *Generator) anyBranch(t *txn.Txn) uint32 {
	return g.uint32N(max(1, len(t.Branches)+rarely(g, 1)))
}

func (g *Generator) otherShard() uint32 {
	return (g.shard + 1 + g.uint32N(int(g.shards)-1)) % g.shards
}

// stranger returns an id of the next shard, which that shard's generator never uses.
func (g *Generator) stranger(n uint8) txnid.ID {
	return txnid.New(sim.StartMs, [10]byte{3: 1, 9: n}).WithHome((g.shard+1)%g.shards, g.shards)
}

func (g *Generator) needs() []lock.Need {
	var list []lock.Need
	for range pick(g, 1, 1, 1, 2, 2) {
		list = append(list, lock.Need{Key: pick(g, g.keys...), Mode: pick(g, g.modes...)})
	}
	return lock.Normalize(list)
}

// foreignParts sometimes returns locks of another shard. Some have a key that is too long for the home to record.
func (g *Generator) foreignParts() []txn.LockPart {
	if g.shards == 1 || !g.chance(20) {
		return nil
	}
	needs := g.needs()
	if g.chance(15) {
		needs = lock.Normalize(append(needs, lock.Need{Key: "c/" + strings.Repeat("k", txn.MaxKeyBytes), Mode: lock.X}))
	}
	return []txn.LockPart{{Shard: g.otherShard(), Needs: needs}}
}

// service returns a branch's service with a generation that the shard admits, if there is one among the first few.
func (g *Generator) service(name string) txn.EnlistBranch {
	if v := g.State.Service(name); v != nil {
		return txn.EnlistBranch{Service: name, Generation: v.Generation, Version: v.Version}
	}
	const tried = 8
	b := txn.EnlistBranch{Service: name, Generation: 1}
	for b.Generation < tried && g.State.BranchRejection(name, b.Generation) != "" {
		b.Generation++
	}
	return b
}

// staleService is service, but sometimes as another copy of the registry has it.
func (g *Generator) staleService(name string) txn.EnlistBranch {
	b := g.service(name)
	if g.chance(15) {
		b.Generation, b.Version = pick[uint64](g, 1, 2, 3), rarely[uint64](g, 1)
	}
	return b
}
