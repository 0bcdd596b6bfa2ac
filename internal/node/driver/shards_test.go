package driver_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const testShards = 3

// idAt makes an id with its home at a shard.
func idAt(shard uint32) string { return driver.NewID().WithHome(shard, testShards).String() }

// idle waits until nothing is open or locked at any shard.
func (s *system) idle() {
	s.t.Helper()
	testkit.Await(s.t, "nothing is open or locked", func() bool {
		page, err := s.driver.Locks(s.t.Context(), wire.LockQuery{})
		open := 0
		for _, shard := range s.driver.Health().Shards {
			open += shard.Open
		}
		return err == nil && len(page.Locks) == 0 && open == 0
	})
}

// Transactions from every home shard lock keys at every shard and survive a restart. A service
// is removed once no shard uses it.
func TestCrossShardTransactionsSurviveRestart(t *testing.T) {
	s := startShards(t, testShards, nil)
	dir := t.TempDir()
	names := []string{"a", "b", "c"}
	for _, name := range names {
		s.addLedger(dir, name)
	}
	var all sync.WaitGroup
	for home := range uint32(testShards) {
		all.Go(func() {
			for i := range 10 {
				var ops []wire.Operation
				for _, name := range names {
					ops = append(ops, listOp(name, "append", "k", int64(1000*int(home)+i), wire.Exclusive, false).Operation)
				}
				if r := s.submit(wire.Submission{ID: idAt(home), Operations: ops, Wait: wire.WaitCompleted, Timeout: time.Minute}); r.State != "committed" {
					t.Errorf("home %d: %+v", home, r)
				}
			}
		})
	}
	all.Wait()
	// All services must see the same serial order.
	if a, b, c := s.list("a", "k"), s.list("b", "k"), s.list("c", "k"); a != b || b != c || strings.Count(a, " ") != 10*testShards-1 {
		t.Errorf("the lists differ or are incomplete:\n%s\n%s\n%s", a, b, c)
	}
	s.idle()

	// An open transaction keeps its locks across a restart.
	open := s.begin(wire.BeginRequest{ID: idAt(0), IdleTimeout: time.Minute})
	locks := []wire.ServiceLock{}
	for _, name := range names {
		locks = append(locks, wire.ServiceLock{Service: name, DeclaredLock: wire.DeclaredLock{Key: "k"}})
	}
	if r, err := s.driver.Enlist(t.Context(), open.ID, wire.Step{Number: 1, Locks: locks}); err != nil || r.State != "active" {
		t.Fatalf("Enlist = %+v, %v; want active", r, err)
	}
	s.restart()
	page, err := s.driver.Locks(t.Context(), wire.LockQuery{})
	if err != nil || len(page.Locks) != 2*len(names) {
		t.Errorf("locks after a restart: %+v, %v", page.Locks, err)
	}
	at := map[uint32]bool{}
	for _, l := range page.Locks {
		at[l.Shard] = true
		if want := txn.LockShard(l.Service, l.Key, 1, testShards); l.Shard != want || len(l.Holders) != 1 || l.Holders[0].Transaction != open.ID {
			t.Errorf("lock %+v, want it at shard %d", l, want)
		}
	}
	if len(at) < 2 {
		t.Errorf("all locks are at %v, but the test needs at least two shards", at)
	}

	// A younger transaction waits at another shard, and its status names the lock.
	waits := s.begin(wire.BeginRequest{ID: idAt(1), IdleTimeout: time.Minute})
	ctx, cancel := context.WithCancel(t.Context())
	all.Go(func() {
		_, _ = s.driver.Enlist(ctx, waits.ID, wire.Step{Number: 1, Locks: locks[1:2]}) // canceled below
	})
	testkit.Await(s.t, "it waits", func() bool {
		r, err := s.driver.Transaction(t.Context(), waits.ID)
		return err == nil && r.WaitsFor != nil && r.WaitsFor.Key == "b/k" && r.WaitsFor.Mode == "X" && len(r.WaitsFor.For) == 1 && r.WaitsFor.For[0] == open.ID
	})
	cancel()
	all.Wait()
	for _, id := range []string{open.ID, waits.ID} {
		if _, err := s.driver.Rollback(t.Context(), id); err != nil {
			t.Error(err)
		}
	}
	s.idle()
	for _, name := range names {
		if v, err := s.driver.DeleteService(t.Context(), name); err != nil || v.State != "removed" {
			t.Errorf("removal of %s: %+v, %v", name, v, err)
		}
	}
}

// An older transaction also wounds a younger one whose lock is at another shard.
func TestOlderTransactionWoundsAHolderAtAnotherShard(t *testing.T) {
	s := startShards(t, testShards, nil)
	s.addLedger(t.TempDir(), "a")
	away := (txn.LockShard("a", "x", 1, testShards) + 1) % testShards
	older := s.begin(wire.BeginRequest{ID: idAt(away)})
	younger := s.begin(wire.BeginRequest{ID: idAt(away)})
	s.step(younger.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, true))
	if r := s.step(older.ID, 1, listOp("a", "append", "x", 2, wire.Exclusive, true)); r.State != "active" {
		t.Fatalf("the older: %+v", r)
	}
	r, err := s.driver.Transaction(t.Context(), younger.ID)
	if err != nil || r.Abort == nil || r.Abort.Reason != reason.Wounded || r.Abort.Service != "a" || !strings.Contains(r.Abort.Message, older.ID) {
		t.Errorf("the younger: %+v, %v", r.Abort, err)
	}
	retry, err := s.driver.Begin(t.Context(), wire.BeginRequest{RetryOf: younger.ID}) // its id gets the first attempt's home shard
	if err != nil || !retry.Age.Equal(younger.Age) {
		t.Errorf("age of the retry = %v, want the first attempt's %v: %v", retry.Age, younger.Age, err)
	}
	for _, id := range []string{older.ID, retry.ID} {
		if r, err := s.driver.Commit(t.Context(), id, wire.WaitCompleted); err != nil || r.State != "committed" {
			t.Errorf("Commit = %+v, %v; want committed", r, err)
		}
	}
	s.idle()
}

// A partitioned service's keys are spread over lock shards, and a service-wide lock conflicts
// with all of them.
func TestServiceWideLockConflictsWithEveryPartition(t *testing.T) {
	s := startShards(t, testShards, nil)
	l := s.addLedger(t.TempDir(), "plain")
	base := l.URL() + "/assent"
	spec := wire.ServiceSpec{
		Name: "wide", PrepareURL: base + "/prepare", CommitURL: base + "/commit", RollbackURL: base + "/rollback", ExecuteURL: base + "/execute", LockPartitions: 64,
	}
	if v, err := s.driver.PutService(t.Context(), spec); err != nil || v.LockPartitions != 64 {
		t.Fatalf("PutService = %+v, %v; want 64 partitions", v, err)
	}
	holder := s.begin(wire.BeginRequest{})
	var locks []wire.ServiceLock
	for i := range 12 {
		locks = append(locks, wire.ServiceLock{Service: "wide", DeclaredLock: wire.DeclaredLock{Key: fmt.Sprintf("k%d/deep", i)}})
	}
	if _, err := s.driver.Enlist(t.Context(), holder.ID, wire.Step{Number: 1, Locks: locks}); err != nil {
		t.Fatal(err)
	}
	page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "wide"})
	at := map[uint32]bool{}
	for _, l := range page.Locks {
		at[l.Shard] = true
	}
	if err != nil || len(at) != testShards {
		t.Errorf("12 keys at shards %v, %v", at, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	whole := s.begin(wire.BeginRequest{})
	if r, err := s.driver.Submit(ctx, wire.Submission{ID: idAt(0), Timeout: 200 * time.Millisecond, Operations: []wire.Operation{{Service: "wide", Payload: []byte("1")}}}); err != nil || r.Abort == nil || r.Abort.Reason != reason.LockTimeout {
		t.Errorf("service-wide lock while keys are held: %+v, %v; want a lock timeout", r, err)
	}
	for _, id := range []string{holder.ID, whole.ID} {
		if _, err := s.driver.Rollback(t.Context(), id); err != nil {
			t.Error(err)
		}
	}
	spec.LockPartitions = 2
	if _, err := s.driver.PutService(t.Context(), spec); !errors.Is(err, &reason.Error{Code: reason.InvalidService}) {
		t.Errorf("other partitions while it is registered: %v", err)
	}
	s.idle()
}

// A service is not removed while a transaction holds one of its locks, even without an
// operation there. Registering it again with different partitions could grant the key twice.
func TestRemovalWaitsForLocks(t *testing.T) {
	for _, shards := range []uint32{1, testShards} {
		for home := range shards {
			t.Run(fmt.Sprintf("%d of %d", home, shards), func(t *testing.T) {
				s := startShards(t, shards, nil)
				s.addLedger(t.TempDir(), "wide")
				id := txnid.New(uint64(time.Now().UnixMilli()), [10]byte{1, 2, 3}).WithHome(home, shards).String()
				holder := s.begin(wire.BeginRequest{ID: id, IdleTimeout: time.Minute})
				lock := []wire.ServiceLock{{Service: "wide", DeclaredLock: wire.DeclaredLock{Key: "k"}}}
				if _, err := s.driver.Enlist(t.Context(), holder.ID, wire.Step{Number: 1, Locks: lock}); err != nil {
					t.Fatal(err)
				}
				short, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				if v, err := s.driver.DeleteService(short, "wide"); err == nil && v.State == "removed" {
					t.Fatal("the service was removed while its lock was held")
				}
				if r, err := s.driver.Rollback(t.Context(), holder.ID); err != nil || r.Abort == nil {
					t.Fatalf("Rollback = %+v, %v; want an abort", r, err)
				}
				if v, err := s.driver.DeleteService(t.Context(), "wide"); code(err) != reason.NotFound && (err != nil || v.State != "removed") {
					t.Errorf("after the lock was released: %+v, %v", v, err)
				}
			})
		}
	}
}

// Each page of locks resumes after the previous page's last row, even though a partitioned
// service has a row for each shard.
func TestLockPagesResumeAfterThePreviousRow(t *testing.T) {
	s := startShards(t, testShards, nil)
	base := s.addLedger(t.TempDir(), "plain").URL() + "/assent"
	spec := wire.ServiceSpec{Name: "wide", PrepareURL: base + "/prepare", CommitURL: base + "/commit", RollbackURL: base + "/rollback", LockPartitions: testShards}
	if _, err := s.driver.PutService(t.Context(), spec); err != nil {
		t.Fatal(err)
	}
	tx := s.begin(wire.BeginRequest{IdleTimeout: time.Minute})
	shared := func(service, key string) wire.ServiceLock {
		return wire.ServiceLock{Service: service, DeclaredLock: wire.DeclaredLock{Key: key, Mode: wire.Shared}}
	}
	if _, err := s.driver.Enlist(t.Context(), tx.ID, wire.Step{Number: 1, Locks: []wire.ServiceLock{shared("wide", wire.WholeService), shared("wide", "a b/c"), shared("plain", "k")}}); err != nil {
		t.Fatal(err)
	}
	whole, err := s.driver.Locks(t.Context(), wire.LockQuery{})
	// Expect one row per shard for the service-wide lock, which covers that service's key, plus "plain" and "plain/k".
	if err != nil || len(whole.Locks) != testShards+2 || whole.NextPageToken != "" {
		t.Fatalf("Locks = %+v, %v; want all locks on one page", whole, err)
	}
	for size := 1; size <= len(whole.Locks); size++ {
		var got []wire.Lock
		for token := ""; ; {
			page, err := s.driver.Locks(t.Context(), wire.LockQuery{PageSize: size, PageToken: token})
			if err != nil || len(page.Locks) == 0 || len(page.Locks) > size {
				t.Fatalf("pages of %d: %+v, %v", size, page, err)
			}
			got = append(got, page.Locks...)
			if token = page.NextPageToken; token == "" {
				break
			}
		}
		if !reflect.DeepEqual(got, whole.Locks) {
			t.Errorf("pages of %d: %+v\nin one: %+v", size, got, whole.Locks)
		}
	}
	for _, token := range []string{"wide", "wide/x", " 1", "wide x"} {
		_, err := s.driver.Locks(t.Context(), wire.LockQuery{PageToken: token})
		wantCode(t, err, reason.InvalidField)
	}
}

// A query for a key also returns the locks on its ancestors, and when each waiter began to
// wait.
func TestLockQueryIncludesAncestors(t *testing.T) {
	for _, shards := range []uint32{1, testShards} {
		s := startShards(t, shards, nil)
		s.addLedger(t.TempDir(), "a")
		steps := func(key string) wire.Step {
			return wire.Step{Number: 1, Locks: []wire.ServiceLock{{Service: "a", DeclaredLock: wire.DeclaredLock{Key: key}}}}
		}
		holder, other := s.begin(wire.BeginRequest{IdleTimeout: time.Minute}), s.begin(wire.BeginRequest{IdleTimeout: time.Minute})
		for id, key := range map[string]string{holder.ID: "d", other.ID: "e/1"} {
			if _, err := s.driver.Enlist(t.Context(), id, steps(key)); err != nil {
				t.Fatal(err)
			}
		}
		for query, want := range map[string]string{"d/1/2": "d", "e/2": "", "e/1": "e/1", "e/1/3": "e/1", "e": "e e/1", "/": "*"} {
			page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "a", Key: query})
			var keys []string
			for _, l := range page.Locks {
				keys = append(keys, cmp.Or(l.Key, "*"))
			}
			if got := strings.Join(keys, " "); err != nil || got != want {
				t.Errorf("query %s = %q, want %q; %v", query, got, want, err)
			}
		}
		before := time.Now().Truncate(time.Millisecond)
		waiter := s.begin(wire.BeginRequest{IdleTimeout: time.Minute})
		var done sync.WaitGroup
		done.Go(func() { _, _ = s.driver.Enlist(t.Context(), waiter.ID, steps("d/1")) })
		testkit.Await(s.t, "the waiter is listed with its start time", func() bool {
			page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "a", Key: "d", Waited: true})
			return err == nil && len(page.Locks) == 1 && page.Locks[0].Key == "d" && len(page.Locks[0].Waiters) == 1 && !page.Locks[0].Waiters[0].Since.Before(before)
		})
		if _, err := s.driver.Rollback(t.Context(), holder.ID); err != nil {
			t.Error(err)
		}
		done.Wait()
	}
}
