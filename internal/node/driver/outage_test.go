package driver_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// withOutage runs a test in virtual time, on a node with the services a, b and c. The service c has refused the calls of a
// transaction of shard 0 for two seconds. That transaction holds the key c/first.
func withOutage(t *testing.T, shards uint32, test func(*testing.T, *growingNode)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		n := &growingNode{t: t, incarnation: 1, down: "c"}
		n.start(make([]*txn.State, shards))
		defer n.stop()
		for at := range shards {
			n.lead(at)
		}
		for _, name := range []string{"a", "b", "c"} {
			const url = "http://service.test"
			_, err := n.d.PutService(t.Context(), wire.ServiceSpec{Name: name, PrepareURL: url, CommitURL: url, RollbackURL: url})
			testkit.NoError(t, err)
		}
		first := touching("first", "c")
		first.ID, first.Wait = driver.NewID().WithHome(0, shards).String(), wire.WaitNone
		_, err := n.d.Submit(t.Context(), first)
		testkit.NoError(t, err)
		time.Sleep(2 * time.Second)
		test(t, n)
	})
}

// touching returns a submission that locks the same key at each service.
func touching(key string, services ...string) wire.Submission {
	s := wire.Submission{Wait: wire.WaitCompleted}
	for _, service := range services {
		s.Operations = append(s.Operations, op(service, key))
	}
	return s
}

func (n *growingNode) endOutage() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down = ""
}

func (n *growingNode) wantCommit(s wire.Submission) {
	if got, err := n.d.Submit(n.t.Context(), s); err != nil || got.State != wire.TxnCommitted {
		n.t.Errorf("%s: %s, %+v, %v", s.Operations[0].Locks[0].Key, got.State, got.Abort, err)
	}
}

func (n *growingNode) waitingFor(service string) (waiting int) {
	synctest.Wait()
	for at := range n.d.Shards() {
		status, err := n.d.OpenAt(n.t.Context(), at, []string{service})
		testkit.NoError(n.t, err)
		waiting += status[0].Health.WaitingSubmissions
	}
	return waiting
}

func TestOrdersRideOutARestart(t *testing.T) {
	for _, shards := range []uint32{1, 4} {
		withOutage(t, shards, func(t *testing.T, n *growingNode) {
			const restart, every = 15 * time.Second, 50 * time.Millisecond
			var orders sync.WaitGroup
			for i := range int(restart / every) {
				s := touching(fmt.Sprint(i%7), "a", "c")
				s.ID, s.Timeout = driver.NewID().String(), 20*time.Second
				orders.Go(func() { n.wantCommit(s) })
				time.Sleep(every)
			}
			if waiting := n.waitingFor("c"); waiting != int(restart/every) {
				t.Errorf("%d orders wait with %d shards", waiting, shards)
			}
			n.endOutage()
			orders.Wait()
		})
	}
}

// The report needs a key that the first transaction holds, so the report's own shard never gets to call the dead service.
func TestDoomedReportDoesNotBlockWriters(t *testing.T) {
	for _, shards := range []uint32{1, 4} {
		withOutage(t, shards, func(t *testing.T, n *growingNode) {
			for range 6 { // for longer than the backoff and the reports between shards take
				report := touching("first", "a", "b", "c")
				report.ID = driver.NewID().WithHome(shards-1, shards).String()
				var reporter sync.WaitGroup
				reporter.Go(func() {
					got, err := n.d.Submit(t.Context(), report)
					if err != nil || got.Abort == nil || got.Abort.Reason != reason.Timeout || got.Abort.Service != "c" {
						t.Errorf("the report: %+v, %v", got.Abort, err)
					}
				})
				time.Sleep(5 * time.Second)
				writer := touching("first", "a", "b")
				writer.Timeout = time.Second
				n.wantCommit(writer)
				reporter.Wait()
				time.Sleep(7 * time.Second)
			}
		})
	}
}

func TestSubmissionsThatDoNotWaitForAnUnreachableService(t *testing.T) {
	withOutage(t, 1, func(t *testing.T, n *growingNode) {
		unwaited := touching("1", "a", "c")
		unwaited.Wait = wire.WaitNone
		for _, s := range []wire.Submission{unwaited, touching("2", "c", "c")} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			got, err := n.d.Submit(ctx, s)
			cancel()
			if err != nil || got.State != wire.TxnPreparing {
				t.Errorf("%+v: %s, %v", s, got.State, err)
			}
		}
	})
}

func TestKeyOutcomeWaitsForAWaitingSubmissionAndItsRetry(t *testing.T) {
	withOutage(t, 1, func(t *testing.T, n *growingNode) {
		s := touching("1", "a", "c")
		s.ID, s.IdempotencyKey = driver.NewID().ForKey(orderKey).String(), orderKey
		var calls sync.WaitGroup
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			if _, err := n.d.Submit(ctx, s); !errors.Is(err, &reason.Error{Code: reason.NotReady}) {
				t.Errorf("the request ended with %v", err)
			}
			time.Sleep(time.Second)
			n.wantCommit(s)
		})
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := n.d.KeyOutcome(ctx, orderKey)
		wantCode(t, err, reason.IdempotencyKeyInUse)

		calls.Go(func() { wantKeyOutcome(t.Context(), t, n.d, wire.KeyCommitted, s.ID) })
		time.Sleep(5 * time.Second)
		n.endOutage()
		calls.Wait()
	})
}

func TestKeyIsFreeOnceTheWaitingClientIsGone(t *testing.T) {
	withOutage(t, 1, func(t *testing.T, n *growingNode) {
		s := touching("1", "a", "c")
		s.IdempotencyKey = orderKey
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := n.d.Submit(ctx, s)
		wantCode(t, err, reason.NotReady)
		wantKeyOutcome(t.Context(), t, n.d, wire.KeyNoRecord, "")
		n.endOutage()
		time.Sleep(time.Minute)
		wantKeyOutcome(t.Context(), t, n.d, wire.KeyNoRecord, "")
	})
}

func TestKeyOutcomeAwaitsTheRetryAfterAChangeOfLeader(t *testing.T) {
	withOutage(t, 1, func(t *testing.T, n *growingNode) {
		s := touching("1", "a", "c")
		s.ID, s.IdempotencyKey = driver.NewID().ForKey(orderKey).String(), orderKey
		var calls sync.WaitGroup
		calls.Go(func() {
			if _, err := n.d.Submit(t.Context(), s); !errors.Is(err, &reason.Error{Code: reason.NotLeader}) {
				t.Errorf("the request ended with %v", err)
			}
		})
		synctest.Wait()
		n.groups[0].leadership <- replog.Leadership{}
		calls.Wait()
		n.lead(0)
		calls.Go(func() { wantKeyOutcome(t.Context(), t, n.d, wire.KeyCommitted, s.ID) })
		time.Sleep(time.Second)
		n.endOutage()
		n.wantCommit(s)
		calls.Wait()
	})
}

func TestSubmissionEndsWhenItsUnreachableServiceIsRemoved(t *testing.T) {
	withOutage(t, 1, func(t *testing.T, n *growingNode) {
		time.Sleep(10 * time.Second) // the first transaction aborts, so that its branch can be settled
		open, err := n.d.TransactionsAt(t.Context(), 0, wire.ListQuery{State: wire.ListInDoubt, PageSize: 10})
		testkit.NoError(t, err)
		var calls sync.WaitGroup
		calls.Go(func() {
			if _, err := n.d.Submit(t.Context(), touching("1", "a", "c")); err == nil || !strings.Contains(err.Error(), `service "c"`) {
				t.Errorf("the submission ended with %v", err)
			}
		})
		synctest.Wait()
		calls.Go(func() {
			if _, err := n.d.DeleteService(t.Context(), "c"); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		_, err = n.d.Settle(t.Context(), open[0].ID, "1", wire.Settlement{Outcome: string(wire.BranchRolledBack), Reason: "gone"})
		testkit.NoError(t, err)
		calls.Wait()
	})
}

func TestFailFastRetryNamesTheHolderThatCannotEnd(t *testing.T) {
	withOutage(t, 1, func(t *testing.T, n *growingNode) {
		const url = "http://service.test"
		_, err := n.d.PutService(t.Context(), wire.ServiceSpec{
			Name: "shop", Identity: shopIdentity, PrepareURL: url, CommitURL: url, RollbackURL: url,
			Actions: []wire.Action{{Name: localcommit.PostgreSQLCheck, DoURL: url}},
		})
		testkit.NoError(t, err)
		first := touching("1", "c")
		first.IdempotencyKey, first.Wait = orderKey, wire.WaitNone
		holder := testkit.Value(n.d.Submit(t.Context(), first))(t) // without an owner
		time.Sleep(time.Minute)

		retry := touching("1", "c")
		retry.IdempotencyKey, retry.Wait, retry.DecidedBy = orderKey, wire.WaitDefault, &wire.DecidedBy{Service: "shop", FailFast: true}
		for caller, want := range map[wire.Caller]string{{}: holder.ID, {Name: "auditor", Others: true}: holder.ID, {Name: "stranger"}: ""} {
			_, err := n.d.Submit(wire.WithCaller(t.Context(), caller), retry)
			wantCode(t, err, reason.Overloaded)
			got := wire.ReasonOf(err)
			if got.Details["holder"] != want || got.Details["service"] != "c" || strings.Contains(got.Message+got.Hint, holder.ID) != (want != "") {
				t.Errorf("%+v got %v with %v, want the holder %q", caller, err, got.Details, want)
			}
		}
	})
}
