package driver_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func messageTo(service, _ string) wire.Operation {
	return wire.Operation{Service: service, Action: "send", AfterCommit: true, Payload: []byte("1")}
}

func TestGrownClusterKeepsItsLabel(t *testing.T) {
	withGrowingNode(t, true, func(t *testing.T, n *growingNode) {
		ctx := t.Context()
		wantLabel := func(what string, phase rm.Phase, shards uint32) {
			t.Helper()
			calls := n.takeCalls()
			if !slices.ContainsFunc(calls, func(c *rm.Call) bool { return c.Phase == phase }) {
				t.Fatalf("%s: no %v call", what, phase)
			}
			for _, c := range calls {
				if c.Shards != shards || c.LabelShard() != c.Txn.Shard(shards) {
					t.Fatalf("%s: a %v call says shard %d of %d, want its home of %d", what, c.Phase, c.LabelShard(), c.Shards, shards)
				}
			}
		}
		n.runStuck(2, op("a", "stuck"))
		before, seeds := n.states()[0], n.seeds()

		n.restart([]*txn.State{before, nil, nil})
		if _, probe := n.d.Addressing("a"); probe.Shards != 1 {
			t.Errorf("a joining node that has yet to reach GROW says %d shards", probe.Shards)
		}

		n.setStuck("")
		n.restart(seeds)
		n.lead(2, 1, 0)
		wantLabel("an inherited transaction", rm.Commit, 1)
		n.run(1, op("a", "k"))
		wantLabel("a new transaction", rm.Prepare, 1)
		n.run(1, messageTo("a", ""))
		wantLabel("a message", rm.Do, 1)
		_, err := n.d.WakeAt(ctx, 2, "a", true)
		testkit.NoError(t, err)
		wantLabel("a probe", rm.Status, 1)
		_, err = n.d.EndOrphan(ctx, wire.ListedBranch{
			Service: "a", Generation: n.d.Endpoint("a").Generation, Transaction: idWithHome(1), Branch: 1, Ruling: localcommit.MustRollBack,
		})
		testkit.NoError(t, err)
		wantLabel("an orphan", rm.Rollback, 1)
		_, err = n.d.VerifyService(ctx, "a")
		testkit.NoError(t, err)
		time.Sleep(time.Second)
		wantLabel("a comparison", rm.Status, 1)
		n.d.RequestSweep("a")
		time.Sleep(time.Minute)
		wantLabel("a sweep", rm.List, 1)

		checked, err := n.d.Begin(ctx, wire.BeginRequest{ID: idWithHome(1), Check: &wire.Check{Service: "a", Action: "send", Payload: []byte("1")}})
		testkit.NoError(t, err)
		_, err = n.d.Commit(ctx, checked.ID, wire.WaitCompleted)
		testkit.NoError(t, err)
		wantLabel("a reminder", rm.Do, 1)

		own, err := n.d.Begin(ctx, wire.BeginRequest{ID: idWithHome(2)})
		testkit.NoError(t, err)
		step, err := n.d.Enlist(ctx, own.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{{Own: true, Operation: wire.Operation{Service: "a"}}}})
		testkit.NoError(t, err)
		if ticket := string(step.StepResults[0]); !strings.Contains(ticket, `"shard":0,"shards":1,`) {
			t.Errorf("the ticket of an own branch is %s", ticket)
		}
		time.Sleep(untilForgotten) // the idle transaction aborts

		for _, c := range []struct{ shards, label uint32 }{{0, 1}, {grownShards, 1}, {2, 2}} {
			n.restore(txn.RestoreOptions{Shards: c.shards})
			n.run(1, op("a", "k"))
			wantLabel("after a restore", rm.Prepare, c.label)
			time.Sleep(untilForgotten)
		}
	})
}

// Shard 1 is the only busy one, and shard 2 has an old transaction.
func TestGrownClusterSendsTheLowestWatermark(t *testing.T) {
	type work func(service, key string) wire.Operation
	for name, c := range map[string]struct{ held, other work }{"branches": {op, messageTo}, "actions": {messageTo, op}} {
		t.Run(name, func(t *testing.T) {
			withGrowingNode(t, false, func(t *testing.T, n *growingNode) {
				stuck := n.runStuck(2, c.held("a", "stuck"))
				n.grow()
				later := n.run(1, op("c", "k")).Txn
				time.Sleep(untilForgotten)
				for _, service := range []string{"a", "b"} {
					if below := n.run(1, c.held(service, "k")).Forgotten; below.String() != stuck {
						t.Errorf("%s got the watermark %s, want the unfinished transaction %s", service, below, stuck)
					}
					if held := n.heldCleanup(1, service); held.Transaction != stuck || held.WaitsAt != "a" {
						t.Errorf("the clean-up of %s is held by %+v, want %s at a", service, held, stuck)
					}
				}
				wantCleanup := func(o wire.Operation) {
					t.Helper()
					if below := n.run(1, o).Forgotten; !later.Less(below) {
						t.Errorf("%s got the watermark %s, want one above %s", o.Service, below, later)
					}
				}
				wantCleanup(c.held("c", "k"))
				wantCleanup(c.other("a", "k"))

				n.setStuck("")
				time.Sleep(5 * time.Minute)
				wantCleanup(c.held("a", "k"))
				if held := n.heldCleanup(1, "a"); held != (wire.HeldCleanup{}) {
					t.Errorf("a clean-up that proceeds is reported as %+v", held)
				}
			})
		})
	}
}

func TestGrownClusterNamesTheShardThatHoldsItsWatermark(t *testing.T) {
	withGrowingNode(t, false, func(t *testing.T, n *growingNode) {
		const interval = 2 * untilForgotten
		send := func() *rm.Call {
			time.Sleep(interval)
			return n.run(1, op("a", "k"))
		}
		wantHeld := func(when string) {
			t.Helper()
			if held := n.heldCleanup(1, "a"); held.Transaction != "" || held.Shard != 2 || held.Lag < interval {
				t.Errorf("%s: the clean-up is held by %+v, want shard 2", when, held)
			}
		}
		send()
		if send().Forgotten.IsZero() {
			t.Fatal("no watermark before the growth")
		}
		n.restart(n.seeds())
		n.lead(0, 1)
		first := send()
		if !first.Forgotten.IsZero() {
			t.Errorf("got the watermark %s before shard 2 has reported", first.Forgotten)
		}
		wantHeld("before its first leader")

		n.lead(2)
		second := send()
		if !first.Txn.Less(second.Forgotten) {
			t.Errorf("got the watermark %s, want one above %s", second.Forgotten, first.Txn)
		}

		n.groups[2].leadership <- replog.Leadership{}
		if below := send().Forgotten; below != second.Forgotten {
			t.Errorf("the watermark has moved from %s to %s while shard 2 has no leader", second.Forgotten, below)
		}
		wantHeld("after it has lost its leader")
	})
}

func TestGrownClusterKeepsAnotherShardsEvidenceAfterARestore(t *testing.T) {
	withGrowingNode(t, false, func(t *testing.T, n *growingNode) {
		n.grow()
		n.runStuck(2, op("a", "stuck"))
		n.restore(txn.RestoreOptions{Pause: true})
		time.Sleep(untilForgotten + 100*time.Millisecond) // between two polls
		for at := range n.d.Shards() {
			testkit.NoError(t, n.d.ReleaseAt(t.Context(), at))
		}
		testkit.NoError(t, n.d.WaitReady(t.Context()))
		for _, when := range []string{"at the release", "within the grace period"} {
			if below := n.run(1, op("c", "k")).Forgotten; !below.IsZero() {
				t.Errorf("%s: got the watermark %s", when, below)
			}
			time.Sleep(3 * time.Minute)
		}
		n.run(1, op("c", "k")) // a quiet shard's log time advances when its watermark does
		time.Sleep(untilForgotten)
		if n.run(1, op("c", "k")).Forgotten.IsZero() {
			t.Error("no watermark after the grace period")
		}
	})
}

func TestGrownClusterKeepsItsHistory(t *testing.T) {
	withGrowingNode(t, true, func(t *testing.T, n *growingNode) {
		ctx := t.Context()
		var ids []string
		for at := range uint32(grownShards) {
			ids = append(ids, n.submit(keyed("", keyWithHome(at, "paid"))).ID)
		}
		aborted, err := n.d.Begin(ctx, wire.BeginRequest{IdempotencyKey: keyWithHome(1, "aborted")})
		testkit.NoError(t, err)
		time.Sleep(untilForgotten) // the idle transaction aborts
		n.grow()
		for at, id := range ids {
			for _, retryID := range []string{"", id} {
				if got := n.submit(keyed(retryID, keyWithHome(uint32(at), "paid"))); got.ID != id || !got.Replayed || !got.Archived {
					t.Errorf("a retry in shard %d got %+v, want the archived outcome of %s", at, got, id)
				}
			}
		}
		if got, err := n.d.KeyOutcome(ctx, aborted.IdempotencyKey); err != nil || got.State != wire.KeyAborted || !got.Transaction.Archived {
			t.Errorf("the key of an aborted transaction: got %+v, %v", got, err)
		}
		ids = append(ids, aborted.ID, n.submit(keyed("", aborted.IdempotencyKey)).ID)
		page, err := n.d.Search(ctx, wire.SearchQuery{})
		testkit.NoError(t, err)
		wantEachOnce(t, page.Transactions, ids)
	})
}

func wantEachOnce(t *testing.T, got []wire.Transaction, want []string) {
	t.Helper()
	var ids []string
	for i := range got {
		ids = append(ids, got[i].ID)
	}
	slices.Sort(ids)
	if !slices.Equal(ids, slices.Sorted(slices.Values(want))) {
		t.Errorf("got the transactions %v, want %v", ids, want)
	}
}

func TestJoiningNodeWaitsForTheInheritedHistory(t *testing.T) {
	withGrowingNode(t, true, func(t *testing.T, n *growingNode) {
		early, key := n.states()[0], keyWithHome(1, "paid")
		id := n.submit(keyed("", key)).ID
		time.Sleep(untilForgotten)
		n.dir = t.TempDir()
		n.restart([]*txn.State{early, n.seeds()[1], nil})
		n.lead(1)
		_, err := n.d.Submit(t.Context(), keyed("", key))
		wantCode(t, err, reason.HistoryIncomplete)
		_, err = n.d.Transaction(t.Context(), id)
		wantCode(t, err, reason.IDExpired)
		if details := wire.ReasonOf(err).Details; details["history_gaps"] != "1" || !n.d.BlocksKeys(1) {
			t.Errorf("details %v, blocks keys: %t; want a gap that blocks keys", details, n.d.BlocksKeys(1))
		}
	})
}

func TestGrownClusterWithoutAHistoryKeepsRetainedKeys(t *testing.T) {
	withGrowingNode(t, false, func(t *testing.T, n *growingNode) {
		n.run(1, op("a", "k"))
		time.Sleep(untilForgotten)
		paid := keyed("", keyWithHome(1, "paid"))
		id := n.submit(paid).ID
		n.grow()
		if got := n.submit(paid); got.ID != id {
			t.Errorf("the retry ran as %s, want the outcome of %s", got.ID, id)
		}
		if got, err := n.d.KeyOutcome(t.Context(), keyWithHome(1, "new")); err != nil || got.State != wire.KeyNoRecord {
			t.Errorf("a new key: got %+v, %v", got, err)
		}
	})
}

// oneShard is a node that has yet to restart after a growth.
type oneShard struct{ *driver.Driver }

func (oneShard) Shards() uint32 { return 1 }

func TestExportContinuesAcrossAGrowth(t *testing.T) {
	withGrowingNode(t, true, func(t *testing.T, n *growingNode) {
		var ids []string
		runInEachShard := func() {
			for at := range uint32(grownShards) {
				ids = append(ids, n.run(at, op("a", "k")).Txn.String())
			}
		}
		export := func(cursor string) wire.ExportPage {
			page, err := n.d.ExportHistory(t.Context(), wire.ExportQuery{Cursor: cursor, PageSize: 2})
			testkit.NoError(t, err)
			return page
		}
		runInEachShard()
		time.Sleep(untilForgotten)
		first := export("")
		runInEachShard() // these are still in memory at the cut
		n.grow()
		runInEachShard()
		time.Sleep(untilForgotten)
		page, records := first, first.Records
		for page.More {
			page = export(page.Cursor)
			records = append(records, page.Records...)
		}
		wantEachOnce(t, records, ids)

		_, err := driver.Lists{Parts: oneShard{n.d}}.ExportHistory(t.Context(), wire.ExportQuery{Cursor: page.Cursor})
		wantCode(t, err, reason.NotReady)

		n.dir = t.TempDir() // the history is lost
		n.restart(n.states())
		n.lead(0, 1, 2)
		skipped := 0
		for _, gap := range export(first.Cursor).Skipped {
			skipped += int(gap.Records)
		}
		if want := len(ids) - len(first.Records); skipped != want {
			t.Errorf("the export reports %d skipped records, want %d", skipped, want)
		}
	})
}

func TestGrownClusterAcceptsARetryOfAnotherShard(t *testing.T) {
	withGrowingNode(t, false, func(t *testing.T, n *growingNode) {
		n.grow()
		shop := wire.WithCaller(t.Context(), wire.Caller{Name: "shop"})
		begin := func(id, retryOf string) error {
			_, err := n.d.Begin(shop, wire.BeginRequest{ID: id, RetryOf: retryOf})
			return err
		}
		first, second, third := idWithHome(1), idWithHome(2), idWithHome(1)
		testkit.NoError(t, begin(first, idWithHome(0)))
		_, err := n.d.Rollback(shop, first)
		testkit.NoError(t, err)
		testkit.NoError(t, begin(second, first))
		testkit.NoError(t, begin(third, second))
		_, err = n.d.Commit(shop, second, wire.WaitCompleted)
		testkit.NoError(t, err)
		wantCode(t, begin(idWithHome(1), second), reason.AlreadyCommitted)
		testkit.NoError(t, begin(third, second)) // a repeated request gets its transaction

		_, err = n.d.Begin(wire.WithCaller(shop, wire.Caller{Name: "mall"}), wire.BeginRequest{ID: idWithHome(2), RetryOf: first})
		wantCode(t, err, reason.NotOwner)
		n.groups[2].leadership <- replog.Leadership{}
		testkit.Await(t, "shard 2 has no leader", func() bool { return !n.d.Shard(2).Leading })
		wantCode(t, begin(idWithHome(1), idWithHome(2)), reason.NotReady)
	})
}
