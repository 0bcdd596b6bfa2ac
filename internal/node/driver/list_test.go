package driver_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Paging in either direction returns each stable transaction exactly once while others are
// added and forgotten.
func TestPagingReturnsEachTransactionOnce(t *testing.T) {
	s := startShards(t, testShards, func(c *shard.Config) { c.RetainedTransactions, c.ForgetBatch, c.ForgetCheckIntervalUs = 20, 1, 1000 })
	begin := time.Now().Add(-time.Minute)
	made := 0
	more := func(n int) (ids []string) {
		for range n {
			id := driver.NewIDAt(begin.Add(time.Duration(made)*time.Millisecond)).WithHome(uint32(made)%testShards, testShards).String()
			made++
			if _, err := s.driver.Rollback(t.Context(), id); err != nil { // recorded as aborted
				t.Fatal(err)
			}
			ids = append(ids, id)
		}
		return ids
	}
	for _, size := range []int{1, 4, 9, 100} {
		for _, newest := range []bool{false, true} {
			more(10)
			stay := more(15)
			if newest {
				slices.Reverse(stay)
			}
			var got []string
			for q := (wire.ListQuery{PageSize: size, Newest: newest, State: "aborted"}); ; {
				page, err := s.driver.Transactions(t.Context(), q)
				if err != nil || len(page.Transactions) > size || page.NextPageToken != "" && len(page.Transactions) != size {
					t.Fatalf("%+v: %d, %v", q, len(page.Transactions), err)
				}
				for _, tx := range page.Transactions {
					got = append(got, tx.ID)
				}
				if q.PageToken = page.NextPageToken; q.PageToken == "" {
					break
				}
				if len(got) < 20 {
					more(1)
				}
			}
			ordered := slices.Clone(got)
			if slices.Sort(ordered); newest {
				slices.Reverse(ordered)
			}
			if !slices.Equal(got, slices.Compact(ordered)) {
				t.Errorf("pages of %d, newest first %t: unsorted or duplicated: %v", size, newest, got)
			}
			kept := slices.DeleteFunc(slices.Clone(got), func(id string) bool { return !slices.Contains(stay, id) })
			if !slices.Equal(kept, stay) {
				t.Errorf("pages of %d, newest first %t:\n%v, want among them\n%v", size, newest, got, stay)
			}
		}
	}
	if page, err := s.driver.Transactions(t.Context(), wire.ListQuery{State: "committed"}); err != nil || len(page.Transactions) != 0 {
		t.Errorf("committed transactions = %+v, %v; want none", page, err)
	}
}

// Once a client has its response, the list shows the same state and results.
func TestListMatchesResponses(t *testing.T) {
	s := startShards(t, testShards, nil)
	s.register(newFake(t, "a"), nil)
	s.register(newFake(t, "b"), nil)
	for i := range 20 {
		s.tick() // so that its id is the latest
		done := s.submit(wire.Submission{Operations: []wire.Operation{op("a", fmt.Sprint(i))}, Wait: wire.WaitCompleted})
		page, err := s.driver.Transactions(t.Context(), wire.ListQuery{State: wire.ListState(done.State), Service: "a", Newest: true, PageSize: 1})
		if err != nil || len(page.Transactions) != 1 || page.Transactions[0].ID != done.ID || len(page.Transactions[0].Branches[0].Results) != 1 {
			t.Fatalf("response = %+v, but the list has %+v, %v", done, page, err)
		}
	}
	s.tick()
	open := s.begin(wire.BeginRequest{IdleTimeout: time.Minute})
	for state, want := range map[wire.ListState]int{"": 21, "active": 1, "preparing": 0, "committed": 20} {
		if page, err := s.driver.Transactions(t.Context(), wire.ListQuery{State: state}); err != nil || len(page.Transactions) != want {
			t.Errorf("%q: %d, want %d; %v", state, len(page.Transactions), want, err)
		}
	}
	if page, err := s.driver.Transactions(t.Context(), wire.ListQuery{Service: "b"}); err != nil || len(page.Transactions) != 0 {
		t.Errorf("transactions at b = %+v, %v; want none", page, err)
	}
	s.restart()
	page, err := s.driver.Transactions(t.Context(), wire.ListQuery{Newest: true})
	if err != nil || len(page.Transactions) != 21 || page.Transactions[0].ID != open.ID || page.Transactions[0].State != "active" {
		t.Errorf("after a restart: %+v, %v", page, err)
	}
}

// A lock listing is complete even if the shard needs several batches to scan the keys.
func TestLockListingIsCompleteAcrossScanBatches(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	tx := s.begin(wire.BeginRequest{IdleTimeout: time.Minute})
	step := wire.Step{Number: 1}
	for i := range 2500 {
		step.Locks = append(step.Locks, wire.ServiceLock{Service: "a", DeclaredLock: wire.DeclaredLock{Key: fmt.Sprintf("k%04d", i)}})
	}
	if _, err := s.driver.Enlist(t.Context(), tx.ID, step); err != nil {
		t.Fatal(err)
	}
	var got []string
	for q := (wire.LockQuery{PageSize: 700}); ; {
		page, err := s.driver.Locks(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range page.Locks {
			got = append(got, l.Key)
		}
		if q.PageToken = page.NextPageToken; q.PageToken == "" {
			break
		}
	}
	if len(got) != 2501 || !slices.IsSorted(got) || got[2500] != "k2499" { // the first is the service itself
		t.Errorf("%d keys: %.200q", len(got), got)
	}
	if page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "a", Key: "k2000"}); err != nil || len(page.Locks) != 1 {
		t.Errorf("Locks = %+v, %v; want one lock", page, err)
	}
}
