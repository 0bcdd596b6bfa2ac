package txn

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// bootedShards returns the logs of a new cluster.
func bootedShards(t *testing.T, shards uint32) []*clocked {
	logs := make([]*clocked, shards)
	for i := range shards {
		logs[i] = &clocked{t: t, s: New(i, shards)}
		logs[i].lead(epochMs)
		logs[i].apply(epochMs, AppendBoot(nil, Boot{Cluster: [16]byte{7}, Incarnation: 1, Shard: i, Shards: shards}), AppendLevel(nil, Level))
	}
	return logs
}

// backedUp returns copies of the logs' states, as read from a backup.
func backedUp(t *testing.T, logs []*clocked) (states []*State) {
	t.Helper()
	for _, c := range logs {
		s, err := Restore(c.s.shard, c.s.shards, snapshotOf(c.s))
		if err != nil {
			t.Fatal(err)
		}
		states = append(states, s)
	}
	return states
}

// restoredFrom restores a backup, and returns the states as the first node reads them.
func restoredFrom(t *testing.T, backup []*State, change RestoreOptions) []*State {
	t.Helper()
	states, err := PlanRestore(backup, change)
	if err == nil {
		states, err = restoreAll(captureAll(states))
	}
	if err != nil {
		t.Fatal(err)
	}
	return states
}

// resharded restores a backup of the logs at the given time, with another number of shards.
func resharded(t *testing.T, logs []*clocked, shards uint32, atMs uint64) (restored []*clocked) {
	t.Helper()
	change := RestoreOptions{Cluster: [16]byte{7}, Incarnation: 2, ExpireMs: atMs, Shards: shards}
	for _, s := range restoredFrom(t, backedUp(t, logs), change) {
		c := &clocked{t: t, s: s, index: s.Applied(), term: 1 << 32}
		c.lead(atMs)
		restored = append(restored, c)
	}
	return restored
}

func homeOf(logs []*clocked, id txnid.ID) *clocked { return logs[id.Shard(uint32(len(logs)))] }

func TestReshardKeepsEveryIDFromRunningAgain(t *testing.T) {
	const restoreMs = epochMs + 10*minuteMs
	for _, c := range [][2]uint32{{1, 4}, {2, 3}, {3, 6}, {5, 2}, {4, 1}} {
		t.Run(fmt.Sprintf("%d to %d", c[0], c[1]), func(t *testing.T) {
			old := bootedShards(t, c[0])
			var ids []txnid.ID
			end := func(wallMs, idMs uint64, randA int) {
				id := txnid.New(idMs, [10]byte{1: byte(randA), 9: byte(len(ids))})
				homeOf(old, id).apply(wallMs, AppendAbort(nil, AbortCmd{ID: id, Reason: reason.ClientRollback, Message: id.String()}))
				ids = append(ids, id)
			}
			forget := func(logs []*clocked, wallMs uint64) {
				for _, c := range logs {
					c.apply(wallMs, AppendForget(nil, Forget{Count: 1000}))
				}
			}
			for i := range 12 {
				end(epochMs, epochMs+uint64(i), i)
			}
			forget(old, epochMs+minuteMs)
			// The clock of one leader is hours ahead for a while, and its ids expire as a span above the watermark.
			for i := range 3 {
				end(epochMs+2*hourMs, epochMs+2*hourMs+uint64(i), i*int(c[0]))
			}
			old[0].apply(epochMs + 3*hourMs)
			forget(old, epochMs+2*minuteMs)
			if len(old[0].s.expiredAbove) == 0 {
				t.Fatal("no span above the watermark")
			}
			// These ids are later than the time of the restore, and go to State.deferred. The transactions that follow
			// them are retained as usual.
			for i := range 12 {
				end(epochMs+2*minuteMs, epochMs+5*hourMs+uint64(i), i)
			}
			forget(old, epochMs+2*minuteMs)
			for i := range 12 {
				end(epochMs+3*minuteMs, epochMs+3*minuteMs+uint64(i), i)
			}

			restored, retained := resharded(t, old, c[1], restoreMs), 0
			for _, id := range ids {
				before, home := homeOf(old, id).s.Get(id), homeOf(restored, id).s
				if before != nil {
					retained++
				}
				switch after := home.Get(id); {
				case before == nil && !home.Expired(id):
					t.Errorf("%s was expired, and may begin again", id)
				case before != nil && (after == nil || !reflect.DeepEqual(after.Abort, before.Abort) || after.EndedMs != before.EndedMs):
					t.Errorf("the outcome %+v became %+v", before, after)
				}
			}
			records := 0
			for _, c := range restored {
				records += len(c.s.txns)
				if !c.s.Expired(txnid.Floor(restoreMs)) || c.s.Expired(txnid.Floor(restoreMs+1)) {
					t.Errorf("shard %d has the watermark %d, want %d", c.s.shard, c.s.Watermark(), uint64(restoreMs))
				}
			}
			if retained != 24 || records != retained {
				t.Errorf("%d records before and %d after, want 24", retained, records)
			}

			forget(restored, epochMs+6*hourMs)
			for _, id := range ids {
				if !homeOf(restored, id).s.Expired(id) {
					t.Errorf("%s is not expired after its retention", id)
				}
			}
		})
	}
}

// The restoring machine's clock may be behind the old cluster's.
func TestReshardTakesTheHighestWatermark(t *testing.T) {
	old := bootedShards(t, 2)
	id := txnid.New(epochMs+hourMs, [10]byte{1: 1})
	old[1].apply(epochMs+hourMs, AppendAbort(nil, AbortCmd{ID: id, Reason: reason.ClientRollback}))
	old[1].apply(epochMs+2*hourMs, AppendForget(nil, Forget{Count: 1}))
	for _, c := range resharded(t, old, 3, epochMs) {
		if c.s.Watermark() != id.UnixMs() || c.s.timestampExpired(c.s.IDTimeMs(epochMs)) {
			t.Errorf("shard %d has the watermark %d, and dates new ids %d", c.s.shard, c.s.Watermark(), c.s.IDTimeMs(epochMs))
		}
	}
}

func TestExpiredIDRangesOfAllShardsAreMerged(t *testing.T) {
	watermark, spans := expiredAnywhere([]*State{
		{watermark: 10, expiredAbove: []span{{12, 14}, {19, 25}, {40, 50}, {70, 70}}},
		{watermark: 20, expiredAbove: []span{{26, 27}, {42, 44}, {51, 55}}},
	})
	if want := []span{{40, 55}, {70, 70}}; watermark != 27 || !slices.Equal(spans, want) {
		t.Errorf("got %d and %v, want 27 and %v", watermark, spans, want)
	}
}

func TestReshardKeepsServicesCountersAndTheTrail(t *testing.T) {
	for _, shards := range []uint32{1, 5} {
		old := bootedShards(t, 2)
		old[0].apply(epochMs, AppendReplicas(nil, 5),
			AppendPutService(nil, &Service{Name: "gone"}), AppendDrainService(nil, "gone"), AppendRemoveService(nil, "gone"),
			AppendPutService(nil, &Service{Name: "bus", Identity: "1f", Operations: []byte("declared"), Actions: validatingService.Actions}))
		for i, c := range []*clocked{old[1], old[0], old[1]} {
			c.apply(epochMs+uint64(i), AppendAudit(nil, &Audit{Action: AuditTransfer, Detail: fmt.Sprint(i)}))
		}
		bus := old[0].s.Service("bus")
		send := func(logs []*clocked, atMs uint64) (*Txn, string) {
			at := OrderShard("bus/k", uint32(len(logs)))
			id, b := txnid.Floor(atMs).WithHome(at, uint32(len(logs))), publish("k")
			b.Generation, b.Version = bus.Generation, logs[0].s.Service("bus").Version
			logs[at].apply(atMs, AppendBegin(nil, &Begin{ID: id, TimeoutMs: 1000, Branches: []BeginBranch{b}}), AppendTicket(nil, id, 0),
				AppendCommit(nil, Commit{ID: id, Enlisted: 1, Yes: []uint32{0}}), AppendActed(nil, &Acted{ID: id}))
			sent := logs[at].s.Get(id)
			if sent == nil || sent.Status != Committed || sent.InOutbox() {
				t.Fatalf("the message was not delivered: %+v", sent)
			}
			return sent, logs[at].s.FencingToken(sent, 0)
		}
		send(old, epochMs+10)
		before, tokenBefore := send(old, epochMs+11)

		restored := resharded(t, old, shards, epochMs+minuteMs)
		after, tokenAfter := send(restored, epochMs+2*minuteMs)
		if after.Ticket <= before.Ticket || after.Token <= before.Token || tokenAfter <= tokenBefore {
			t.Errorf("ticket %d, grant %d and token %s follow %d, %d and %s", after.Ticket, after.Token, tokenAfter, before.Ticket, before.Token, tokenBefore)
		}
		registry := restored[0].s
		if v := registry.Service("bus"); v.Generation != bus.Generation || v.Identity != "1f" || string(v.Operations) != "declared" || registry.replicas != 5 {
			t.Errorf("the registry has %+v and %d replicas", v, registry.replicas)
		}
		if why := registry.BranchRejection("gone", 1); why != reason.UnknownService {
			t.Errorf("a removed service gets %q", why)
		}
		var trail []string
		for _, c := range restored {
			for _, e := range c.s.AuditTrail() {
				trail = append(trail, fmt.Sprintf("%d/%d %s", c.s.shard, e.Number, e.Detail))
			}
		}
		want := map[uint32][]string{
			1: {"0/1 0", "0/2 1", "0/3 2", "0/4 incarnation 2, shards from 2 to 1"},
			5: {"0/1 1", "0/2 incarnation 2, shards from 2 to 5", "1/1 0", "1/2 2"},
		}[shards]
		if !slices.Equal(trail, want) {
			t.Errorf("%d shards have the trail %q, want %q", shards, trail, want)
		}
	}
}

func TestReshardRejectsUnfinishedWork(t *testing.T) {
	own, other := testID(1).WithHome(1, 2), testID(2).WithHome(0, 2)
	commit := AppendCommit(nil, Commit{ID: own, Enlisted: 1, Yes: []uint32{0}})
	begin := AppendBegin(nil, beginOf(own, []string{"a"}))
	for want, commands := range map[Unfinished][][]byte{
		{Open: 1}:    {begin},
		{Hazards: 1}: {begin, commit, AppendAck(nil, Ack{ID: own, Status: BranchHazardUnknown})},
		{Outbox: 1}:  {AppendBegin(nil, &Begin{ID: own, TimeoutMs: 1000, Branches: []BeginBranch{publish("")}}), commit},
		{Claims: 1}:  {AppendClaim(nil, &ClaimCmd{ID: other, Request: 1, Needs: lock.Normalize([]lock.Need{{Key: "a/k", Mode: lock.X}})})},
		{Queued: 1}:  {AppendReserve(nil, &QueuePlace{ID: other, Keys: []string{"bus/k"}})},
	} {
		old := bootedShards(t, 2)
		old[1].apply(epochMs, commands...)
		var unfinished *UnfinishedError
		if _, err := PlanRestore(backedUp(t, old), RestoreOptions{Shards: 3}); !errors.As(err, &unfinished) || unfinished.Unfinished != want {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestReshardRejectsMismatchedInput(t *testing.T) {
	states := backedUp(t, bootedShards(t, 2))
	foreign := backedUp(t, bootedShards(t, 2))[1]
	foreign.cluster[0]++
	for name, old := range map[string][]*State{
		"no shard": nil, "a missing shard": states[:1], "swapped shards": {states[1], states[0]},
		"a shard without a leader": {states[0], New(1, 2)}, "a shard of another cluster": {states[0], foreign},
	} {
		if _, err := PlanRestore(old, RestoreOptions{Cluster: [16]byte{7}, Incarnation: 2, Shards: 3}); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	for _, shards := range []uint32{0, MaxShards + 1} {
		if _, err := reshard(states, shards); err == nil {
			t.Errorf("%d shards are accepted", shards)
		}
	}
}
