package recovery

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestEntriesNeedTheRecordsOfTheirOwnServicesForALimitedTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		began, nowMs := time.Now(), uint64(time.Now().UnixMilli())
		shop := &txn.Service{Name: "shop", Verification: txn.Verification{SinceMs: nowMs}}
		for n := range uint64(lookupsPerRound + 1) {
			shop.Verification.Lost = append(shop.Verification.Lost, txnid.Floor(n+1))
		}
		s := &Source{Services: []*txn.Service{shop, {Name: "unrelated"}}}
		s.Sweep.Orphans = []wire.Orphan{{Service: "orphaned", Transaction: txnid.Floor(nowMs).String(), Cause: wire.OrphanCommitted}}
		var failure error
		s.Transactions = func(context.Context, wire.ListQuery) (wire.TransactionPage, error) {
			return wire.TransactionPage{Transactions: []wire.Transaction{
				{Restored: true, Ended: began, Branches: []wire.Branch{{Service: "restored"}, {Service: "mail", Action: "send"}}},
				{Ended: began, Branches: []wire.Branch{{Service: "settled", Settlement: &wire.Settlement{}}}},
			}}, nil
		}
		s.Transaction = func(_ context.Context, id string) (wire.Transaction, error) {
			found := wire.Transaction{ID: id, State: "committed", Branches: []wire.Branch{{Service: "shop"}}}
			if id == txnid.Floor(lookupsPerRound+1).String() {
				found.Branches = append(found.Branches, wire.Branch{Service: "last"})
			}
			return found, failure
		}
		var n Needed
		expect := func(want string, wantComplete bool) {
			t.Helper()
			services, complete := n.Services(t.Context(), s)
			if got := strings.Join(slices.Sorted(maps.Keys(services)), " "); got != want || complete != wantComplete {
				t.Errorf("services = %q, complete = %t; want %q, %t", got, complete, want, wantComplete)
			}
		}
		failure = errors.New("no leader")
		expect("restored", false)
		failure = nil
		expect("orphaned restored shop", false)
		expect("last orphaned restored shop", true)
		shop.Verification.Lost = shop.Verification.Lost[:1]
		expect("orphaned restored shop", true)
		s.Sweep.Orphans[0].Cause = wire.OrphanUnrecorded
		expect("orphaned restored shop unrelated", true)
		time.Sleep(lostcommits.RecoveryTime)
		expect("", true)
	})
}

func TestListSaysThatAChangedServerIsStillBeingCompared(t *testing.T) {
	s := &Source{Services: []*txn.Service{{Name: "shop", Verification: txn.Verification{Run: txn.NoRun}}}}
	if notes := s.notes(); len(notes) != 1 || !strings.Contains(notes[0], "shop has changed") {
		t.Errorf("notes = %q, want one about the server of shop", notes)
	}
}

func TestListingCannotPauseTheCleanUpForEver(t *testing.T) {
	now := func() uint64 { return uint64(time.Now().UnixMilli()) }
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		timestamp func(began time.Time) uint64
		want      time.Duration
	}{
		"one id":           {func(began time.Time) uint64 { return uint64(began.UnixMilli()) }, lostcommits.RecoveryTime},
		"a fresh id":       {func(time.Time) uint64 { return now() }, lostcommits.RecoveryTime},
		"a fast clock":     {func(time.Time) uint64 { return now() + txn.MaxIDAheadMs }, lostcommits.RecoveryTime},
		"a next year's id": {func(began time.Time) uint64 { return uint64(began.Add(year).UnixMilli()) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := &Source{Services: []*txn.Service{{Name: "faulty"}, {Name: "unrelated"}}}
				s.Transactions = func(context.Context, wire.ListQuery) (wire.TransactionPage, error) {
					return wire.TransactionPage{}, nil
				}
				s.Transaction = func(_ context.Context, id string) (wire.Transaction, error) {
					return wire.Transaction{ID: id, State: wire.TxnAborted}, nil
				}
				var n Needed
				pauses := func(service string, ms uint64) bool {
					s.Sweep.Orphans = []wire.Orphan{{Service: service, Transaction: txnid.Floor(ms).String(), Cause: wire.OrphanUnrecorded}}
					services, _ := n.Services(t.Context(), s)
					return services["unrelated"]
				}
				const step = 5 * time.Minute
				var paused time.Duration
				for began := time.Now(); time.Since(began) < 2*lostcommits.RecoveryTime; time.Sleep(step) {
					if pauses("faulty", c.timestamp(began)) {
						paused += step
					}
				}
				if paused != c.want {
					t.Errorf("the clean-up was paused for %s, want %s", paused, c.want)
				}
				if !pauses("another", now()) {
					t.Error("the orphan of another service does not pause the clean-up")
				}
				time.Sleep(24 * time.Hour)
				if !pauses("faulty", now()) {
					t.Error("a later incident does not pause the clean-up")
				}
			})
		})
	}
}
