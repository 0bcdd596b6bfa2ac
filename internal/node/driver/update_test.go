package driver_test

import (
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// An update lock on a parent lets existing readers of its children continue. New readers wait,
// even after the holder has written a child, so the upgrade eventually succeeds.
func TestUpdateLockOnParentBlocksOnlyNewReaders(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	take := func(tx wire.Transaction, step uint32, key string, mode wire.LockMode) {
		l := wire.ServiceLock{Service: "a", DeclaredLock: wire.DeclaredLock{Key: key, Mode: mode}}
		r, err := s.driver.Enlist(t.Context(), tx.ID, wire.Step{Number: step, Locks: []wire.ServiceLock{l}})
		if err != nil || r.Abort != nil {
			t.Errorf("%s: %+v, %v", key, r, err)
		}
	}
	end := func(tx wire.Transaction) {
		if r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
			t.Errorf("Commit = %+v, %v; want committed", r, err)
		}
	}
	waiting := func(key string) func() bool {
		return func() bool {
			page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "a", Waited: true})
			return err == nil && len(page.Locks) == 1 && page.Locks[0].Key == key && len(page.Locks[0].Waiters) == 1
		}
	}
	early, update := s.beginTwo()
	take(early, 1, "k/1", wire.Shared)
	take(update, 1, "k", wire.Update)
	take(early, 2, "k/2", wire.Shared)
	take(update, 2, "k/3", wire.Exclusive)

	var waits sync.WaitGroup
	defer waits.Wait()
	late := s.begin(wire.BeginRequest{})
	waits.Go(func() {
		take(late, 1, "k/4", wire.Shared)
		end(late)
	})
	testkit.Await(s.t, "the late reader waits", waiting("k"))
	end(early)
	take(update, 3, "k", wire.Exclusive)
	end(update)
}
