package txn

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

const (
	minuteMs = 60_000
	hourMs   = 60 * minuteMs
)

// clocked is a test log in which the test chooses each leader's wall clock.
type clocked struct {
	t     *testing.T
	s     *State
	index uint64
	term  uint64
	made  int
}

func newClocked(t *testing.T, shard uint32, wallMs uint64) *clocked {
	t.Helper()
	c := &clocked{t: t, s: New(shard, 2)}
	c.lead(wallMs)
	c.apply(wallMs, AppendLevel(nil, LevelClocks))
	return c
}

func (c *clocked) apply(wallMs uint64, commands ...[]byte) {
	c.t.Helper()
	entry := make([]byte, HeaderBytes)
	PutHeader(entry, c.term, wallMs)
	c.index++
	var effects []Effect
	if err := c.s.Apply(c.index, c.term, slices.Concat(entry, slices.Concat(commands...)), &effects); err != nil {
		c.t.Fatal(err)
	}
}

// lead starts the term of a new leader, whose clock reads wallMs.
func (c *clocked) lead(wallMs uint64) {
	c.t.Helper()
	c.term++
	c.apply(wallMs, AppendLead(nil, Lead{Node: "n"}))
}

// end records a transaction that ends immediately and whose id is dated idMs.
func (c *clocked) end(wallMs, idMs uint64) txnid.ID {
	c.t.Helper()
	c.made++
	id := txnid.New(idMs, [10]byte{8: byte(c.made >> 8), 9: byte(c.made)})
	c.apply(wallMs, AppendAbort(nil, AbortCmd{ID: id, Reason: reason.ClientRollback}))
	return id
}

func TestLogTimeConvergesAfterAClockCorrection(t *testing.T) {
	c := newClocked(t, 0, epochMs)
	wall := uint64(epochMs + 2*hourMs) // the clock is two hours ahead
	c.apply(wall)
	if c.s.LogMs() != wall {
		t.Fatalf("log time is %d ms behind the clock", wall-c.s.LogMs())
	}
	wall -= 2 * hourMs // the clock is corrected
	c.apply(wall)
	for before := c.s.LogMs(); c.s.LogMs() > wall+closeMs; before = c.s.LogMs() {
		wall += 7
		c.apply(wall)
		if passed := c.s.LogMs() - before; passed < 3 || passed > 4 && c.s.LogMs() > wall+closeMs {
			t.Fatalf("log time is %d ms ahead and advanced by %d ms in 7 ms", c.s.LogMs()-wall, passed)
		}
	}
	if took := wall - epochMs; took > 4*hourMs {
		t.Errorf("log time was ahead for %d minutes", took/minuteMs)
	}
	// An idle hour advances log time by a full hour.
	ahead := c.s.LogMs() - wall
	wall += hourMs
	if c.apply(wall); c.s.LogMs() != wall+ahead {
		t.Errorf("log time is %d ms ahead, and was %d", c.s.LogMs()-wall, ahead)
	}
}

// Clock skew must not accumulate when leaders alternate.
func TestLogTimeDoesNotAccumulateSkew(t *testing.T) {
	c := newClocked(t, 0, epochMs)
	for now := uint64(epochMs); now < epochMs+hourMs; now += minuteMs {
		for _, ahead := range []uint64{4 * minuteMs, 0, 2 * minuteMs} {
			c.lead(now + ahead)
			c.apply(now + ahead + 5)
			if of := c.s.LogMs() - now; of > 4*minuteMs+20 {
				t.Fatalf("log time is %d ms ahead of all clocks", of-4*minuteMs)
			}
		}
	}
}

// Transactions with ids from a fast clock are forgotten without expiring the lower ids of
// correct clocks. This holds during the skew and after its correction, until real time reaches
// those ids.
func TestFastClockDoesNotExpireCurrentIDs(t *testing.T) {
	c := newClocked(t, 0, epochMs)
	const ahead = 2 * hourMs
	c.end(epochMs-minuteMs, epochMs-minuteMs)
	c.apply(epochMs, AppendForget(nil, Forget{Count: 1}))
	for at := uint64(0); at < 150*minuteMs; at += 10_000 {
		wall := uint64(epochMs) + at
		if at < 15*minuteMs {
			c.end(wall+ahead, wall+ahead)
		}
		if now := wall + ahead*uint64(b2i(at < 15*minuteMs)); at > 0 {
			c.apply(now, AppendForget(nil, Forget{Count: uint32(max(0, c.s.Done()-3))}))
		}
		if at >= 15*minuteMs {
			inItsTime := at >= ahead && at < ahead+16*minuteMs
			if c.s.timestampExpired(wall) && !inItsTime {
				t.Fatalf("after %d minutes, ids from a correct clock are expired: the watermark is %d minutes ahead", at/minuteMs, (c.s.Watermark()-wall)/minuteMs)
			}
			c.end(wall, c.s.IDTimeMs(wall))
		}
		if kept := c.s.Done() + c.s.Deferred(); kept > 100 {
			t.Fatalf("after %d minutes, %d outcomes are retained, want at most 100", at/minuteMs, kept)
		}
		if c.s.timestampExpired(c.s.IDTimeMs(wall)) {
			t.Fatalf("after %d minutes the coordinator's own ids are expired", at/minuteMs)
		}
	}
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// Past clock skew must not make a transaction look younger at any shard.
func TestAgeUsesWallClock(t *testing.T) {
	home, table := newClocked(t, 0, epochMs+2*hourMs), newClocked(t, 1, epochMs)
	key := lock.Normalize([]lock.Need{{Key: "s/k", Mode: lock.X}})
	branches := []BeginBranch{{Service: "s", Generation: 1, Ops: [][]byte{{1}}}}
	begin := func(c *clocked, at uint64, v *Begin) txnid.ID {
		v.ID, v.TimeoutMs, v.Branches = txnid.New(at, [10]byte{}).WithHome(c.s.shard, 2), 10_000, branches
		c.apply(at, AppendBegin(nil, v))
		return v.ID
	}
	now := uint64(epochMs + minuteMs)
	home.lead(now)
	first := begin(table, now, &Begin{Locks: key})
	older := begin(home, now+1, &Begin{Foreign: []LockPart{{Shard: 1, Needs: key}}})
	table.apply(now+1, AppendClaim(nil, &ClaimCmd{ID: older, AgeMs: home.s.Get(older).AgeMs, Request: 1, Whole: true, Needs: key}))
	younger := begin(table, now+2, &Begin{Locks: key})
	table.apply(now+3, AppendCommit(nil, Commit{ID: first, Enlisted: 1, Yes: []uint32{0}}), AppendAck(nil, Ack{ID: first, Status: BranchDone}))
	if !table.s.ForeignClaim(older).Granted {
		t.Errorf("%s is served before %s, which began earlier", younger, older)
	}
}

// After a restore on a machine with a fast clock, new ids are valid immediately and outcomes
// expire on time.
func TestRestoreWithAFastClockKeepsNewIDsValid(t *testing.T) {
	c := newClocked(t, 0, epochMs)
	c.apply(epochMs, AppendBoot(nil, Boot{Incarnation: 1, Shards: 2}))
	other := newClocked(t, 1, epochMs)
	other.apply(epochMs, AppendBoot(nil, Boot{Incarnation: 1, Shard: 1, Shards: 2}))
	c.s = restoredFrom(t, []*State{c.s, other.s}, RestoreOptions{Incarnation: 2, ExpireMs: epochMs + 2*hourMs})[0]
	c.lead(epochMs + 1000)
	id := c.end(epochMs+1000, c.s.IDTimeMs(epochMs+1000))
	if c.s.Get(id) == nil {
		t.Fatal("an id generated by the coordinator is expired")
	}
	for _, at := range []uint64{1000, 60_000} {
		c.apply(epochMs+at, AppendForget(nil, Forget{Count: 1}))
	}
	if c.s.Get(id) != nil {
		t.Error("an outcome is retained until the clock reaches the restore time")
	}
}

func TestRemovedServicesDoNotGrowSnapshots(t *testing.T) {
	registry, other := newClocked(t, 0, epochMs), newClocked(t, 1, epochMs)
	before := len(snapshotOf(other.s))
	registry.apply(epochMs, AppendPutService(nil, &Service{Name: "stays"}))
	for i := range 1000 {
		name := fmt.Sprintf("build-%d", i)
		registry.apply(epochMs, AppendPutService(nil, &Service{Name: name}))
		generation := registry.s.Service(name).Generation
		registry.apply(epochMs, AppendDrainService(nil, name))
		other.apply(epochMs, AppendDrainHere(nil, name, generation))
		registry.apply(epochMs, AppendRemoveService(nil, name))
		if other.s.BranchRejection(name, generation) != reason.ServiceDraining || !other.s.DrainedHere(name, generation) || other.s.BranchRejection(name, generation+1) != "" {
			t.Fatalf("generation %d of %s is mistaken for another", generation, name)
		}
	}
	if after := len(snapshotOf(other.s)); after > before+10 {
		t.Errorf("1,000 services were registered and removed: the snapshot has %d bytes, and had %d", after, before)
	}
}

func TestSpansStaySortedAndMerged(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var list []span
		in := map[uint64]bool{}
		for _, n := range rapid.SliceOfN(rapid.Uint64Range(0, 40), 0, 60).Draw(t, "numbers") {
			list, in[n] = addTo(list, n), true
		}
		for i, p := range list {
			if p.to < p.from || i > 0 && p.from <= list[i-1].to+1 {
				t.Fatalf("%v", list)
			}
		}
		for n := range uint64(42) {
			if isIn(list, n) != in[n] {
				t.Fatalf("%d in %v: %v", n, list, !in[n])
			}
		}
	})
}

// A transaction that is stuck at one service does not keep other services from deleting their old records. A
// transaction that may still add branches delays the cleanup at every service.
func TestStuckTransactionDelaysCleanupOnlyAtItsService(t *testing.T) {
	c := newClocked(t, 0, epochMs)
	begin := func(at uint64, names ...string) txnid.ID {
		v := &Begin{ID: txnid.New(at, [10]byte{}), TimeoutMs: 1000}
		for _, name := range names {
			v.Branches = append(v.Branches, BeginBranch{Service: name, Generation: 1, Ops: [][]byte{{1}}})
		}
		c.apply(at, AppendBegin(nil, v))
		return v.ID
	}
	stuck := begin(epochMs, "dead", "alive")
	c.apply(epochMs, AppendCommit(nil, Commit{ID: stuck, Enlisted: 2, Yes: []uint32{0, 1}}))
	c.end(epochMs+minuteMs, epochMs+minuteMs)
	c.apply(epochMs+2*minuteMs, AppendForget(nil, Forget{Count: 1}))
	all := txnid.Floor(epochMs + minuteMs + 1)
	if got := [2]txnid.ID{c.s.ForgottenBelowAt("alive"), c.s.ForgottenBelowAt("dead")}; got != [2]txnid.ID{stuck, stuck} {
		t.Errorf("before any acknowledgement: %s", got)
	}
	c.apply(epochMs+2*minuteMs, AppendAck(nil, Ack{ID: stuck, Branch: 1, Status: BranchDone}))
	if got := [4]txnid.ID{c.s.ForgottenBelowAt("alive"), c.s.ForgottenBelowAt("dead"), c.s.ForgottenBelowAt("new"), c.s.ForgottenBelow()}; got != [4]txnid.ID{all, stuck, all, stuck} {
		t.Errorf("one service has acknowledged: %s", got)
	}
	open := txnid.New(epochMs+minuteMs+1, [10]byte{1})
	c.apply(epochMs+3*minuteMs, AppendOpen(nil, &Open{ID: open, TimeoutMs: 1000}))
	c.end(epochMs+3*minuteMs, epochMs+minuteMs+30_000)
	c.apply(epochMs+4*minuteMs, AppendForget(nil, Forget{Count: 1}))
	if got := c.s.ForgottenBelowAt("alive"); got != open {
		t.Errorf("while %s is open and may call any service: %s", open, got)
	}
}
