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
