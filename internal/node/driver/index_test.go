package driver

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// said returns the summary that the event loop produces for a record.
func said(t *txn.Txn) shard.ListEntry {
	t.Recount()
	return shard.ListEntry{ID: t.ID, Txn: t, Status: t.Status, NeedsOperator: t.NeedsOperator(), Branches: t.Branches}
}

func idOf(n int) txnid.ID { return txnid.New(uint64(1+n), [10]byte{}) }

// After random changes, every page matches a full scan, in both directions.
func TestIndexMatchesFullScan(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 1))
		x, all := newIndex(older), map[txnid.ID]*txn.Txn{}
		services, forgotten := []string{"a", "b", "c"}, map[txnid.ID]bool{}
		for step := range 600 {
			id := idOf(step/6 + random.IntN(20))
			v := all[id]
			switch {
			case forgotten[id]: // permanently
				continue
			case v == nil:
				v = &txn.Txn{ID: id, Status: txn.Active, Branches: []txn.Branch{{Service: services[random.IntN(3)], Status: txn.BranchOpen}}}
				all[id] = v
			case !v.Status.Ended() && len(v.Branches) < 2 && random.IntN(2) == 0:
				v.Branches = append(v.Branches, txn.Branch{Service: services[random.IntN(3)]})
			case !v.Status.Ended():
				v.Status = []txn.Status{txn.Active: txn.Preparing, txn.Preparing: txn.Committing + 2*txn.Status(random.IntN(2)), txn.Committing: txn.Committed, txn.Aborting: txn.Aborted}[v.Status]
				if v.Status.Decided() && random.IntN(4) == 0 {
					v.Branches[0].Status = txn.BranchHazardUnknown
				}
			case v.NeedsOperator() && random.IntN(2) == 0:
				resolved := *v
				resolved.Resolution = "done"
				v = &resolved
				all[id] = v
			case random.IntN(2) == 0:
				delete(all, id)
				forgotten[id] = true
				x.enqueue([]shard.ListEntry{{ID: id}})
				continue
			}
			x.enqueue([]shard.ListEntry{said(v)})
			if random.IntN(200) == 0 { // a snapshot was installed
				var whole []shard.ListEntry
				for _, v := range all {
					whole = append(whole, said(v))
				}
				x.reset(whole)
			}
			open := make([]int, len(services))
			for _, v := range all {
				for i, name := range services {
					if !v.Status.Ended() && slices.ContainsFunc(v.Branches, func(b txn.Branch) bool { return b.Service == name }) {
						open[i]++
					}
				}
			}
			if got := x.open(services); !slices.Equal(got, open) {
				t.Fatalf("seed %d, step %d: %d open, want %d", seed, step, got, open)
			}
			if step%3 == 0 {
				comparePage(t, fmt.Sprintf("seed %d, step %d", seed, step), random, x, all)
			}
		}
	}
}

func comparePage(t *testing.T, when string, random *rand.Rand, x *index, all map[txnid.ID]*txn.Txn) {
	t.Helper()
	names := []string{"", "in_doubt", "hazard", "active", "preparing", "committing", "committed", "aborting", "aborted"}
	name, service := names[random.IntN(len(names))], []string{"", "a", "b", "c", "d"}[random.IntN(5)]
	states, _ := statesOf(wire.ListState(name))
	newest, limit := random.IntN(2) == 0, 1+random.IntN(30)
	var after txnid.ID
	if random.IntN(2) == 0 {
		after = idOf(random.IntN(120))
	}
	var want []txnid.ID
	for id, v := range all {
		behind := after.IsZero() || after.Less(id) != newest && id != after
		atService := service == "" || slices.ContainsFunc(v.Branches, func(b txn.Branch) bool { return b.Service == service })
		inState := slices.Contains(states, v.Status) || name == "hazard" && v.NeedsOperator()
		if behind && atService && inState {
			want = append(want, id)
		}
	}
	slices.SortFunc(want, func(a, b txnid.ID) int {
		if a.Less(b) != newest {
			return -1
		}
		return 1
	})
	want = want[:min(limit, len(want))]
	var got []txnid.ID
	for _, v := range x.page(service, states, after, limit, newest) {
		got = append(got, v.ID)
		if v != all[v.ID] {
			t.Fatalf("%s: an outdated record of %s", when, v.ID)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%s: %q at %q behind %s, newest first %t, %d at most:\n%v, want\n%v", when, name, service, after, newest, limit, got, want)
	}
}

// comparisons counts the id comparisons per kind of page, given the number of retained
// transactions.
func comparisons(retained int) map[string]int {
	n := 0
	x := newIndex(func(a, b *txn.Txn) bool { n++; return older(a, b) })
	changes := make([]shard.ListEntry, retained)
	for i := range changes {
		v := &txn.Txn{ID: idOf(i), Status: txn.Committed, Branches: []txn.Branch{{Service: "a", Status: txn.BranchDone}}}
		if i == retained/2 {
			v.Branches[0] = txn.Branch{Service: "rare", Status: txn.BranchHazardUnknown}
		}
		changes[i] = said(v)
	}
	x.reset(changes)
	cost := map[string]int{}
	for name, page := range map[string]func() []*txn.Txn{
		"all":    func() []*txn.Txn { return x.page("", []txn.Status{txn.Committed}, txnid.ID{}, 1, false) },
		"middle": func() []*txn.Txn { return x.page("a", []txn.Status{txn.Committed}, idOf(retained/3), 1, true) },
		"hazard": func() []*txn.Txn { return x.page("", []txn.Status{inHazard}, txnid.ID{}, 100, true) },
		"rare":   func() []*txn.Txn { return x.page("rare", []txn.Status{txn.Committed}, txnid.ID{}, 100, false) },
		"after one more": func() []*txn.Txn {
			x.enqueue([]shard.ListEntry{said(&txn.Txn{ID: idOf(retained), Status: txn.Committed})})
			return x.page("", []txn.Status{txn.Committed}, txnid.ID{}, 1, true)
		},
	} {
		n = 0
		if found := page(); len(found) != 1 {
			cost[name] = 1 << 30
			continue
		}
		cost[name] = n
	}
	return cost
}

// An index 100 times larger adds only a few comparisons per page, and a selective query does
// not scan other transactions.
//
//tiers:slowrace
func TestPageCostBarelyGrowsWithIndexSize(t *testing.T) {
	few, many := comparisons(1_000), comparisons(100_000)
	for name, n := range many {
		if n > few[name]+20 || n > 100 {
			t.Errorf("%s: %d comparisons with 1,000 transactions, %d with 100,000", name, few[name], n)
		}
	}
}

func TestPageWithKeyIgnoresOtherKeys(t *testing.T) {
	comparisons := 0
	x := newIndex(func(a, b *txn.Txn) bool { comparisons++; return older(a, b) })
	const others = 10_000
	for n, key := range slices.Concat([]string{"k", "k\x00", "k", "j", "", "k", "k"}, slices.Repeat([]string{"a", "z"}, others/2)) {
		x.enqueue([]shard.ListEntry{said(&txn.Txn{ID: idOf(n), Status: txn.Aborted, IdempotencyKey: key})})
	}
	x.flush()
	x.enqueue([]shard.ListEntry{{ID: idOf(5)}}) // forgotten
	x.flush()
	comparisons = 0
	for newestFirst, want := range map[bool][]txnid.ID{false: {idOf(0), idOf(2), idOf(6)}, true: {idOf(6), idOf(2), idOf(0)}} {
		var got []txnid.ID
		for page := x.pageWithKey("k", txnid.ID{}, 2, newestFirst); len(page) > 0; page = x.pageWithKey("k", got[len(got)-1], 2, newestFirst) {
			for _, v := range page {
				got = append(got, v.ID)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("newest first: %t: got %v, want %v", newestFirst, got, want)
		}
	}
	if comparisons > others/100 {
		t.Errorf("the pages took %d comparisons", comparisons)
	}
}
