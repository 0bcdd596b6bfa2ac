package recovery

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestPagesHaveEachTransactionOnce(t *testing.T) {
	s := Source{Services: []*txn.Service{{Name: "payments"}, {Name: "stock"}}}
	var hazards []wire.Transaction
	var want []string
	for n := 1; n <= 10*entriesPerPage; n++ {
		id := txnid.Floor(uint64(n))
		lostAt, restored, settled := []bool{n%3 == 0, n%5 == 0}, n%7 == 0, n < 3*entriesPerPage
		for i, lost := range lostAt {
			if v := &s.Services[i].Verification; lost {
				v.Lost = append(v.Lost, id)
			}
		}
		if restored || settled { // a settled one takes a place in the page of hazards, but none in the list
			hazards = append(hazards, wire.Transaction{ID: id.String(), Restored: restored})
		}
		if restored || slices.Contains(lostAt, true) {
			want = append(want, id.String())
		}
	}
	s.Transactions = func(_ context.Context, q wire.ListQuery) (page wire.TransactionPage, _ error) {
		page.Transactions = slices.DeleteFunc(slices.Clone(hazards), func(t wire.Transaction) bool { return t.ID <= q.PageToken })
		if len(page.Transactions) > q.PageSize {
			page.Transactions, page.NextPageToken = page.Transactions[:q.PageSize], page.Transactions[q.PageSize-1].ID
		}
		return page, nil
	}
	s.Transaction = func(_ context.Context, id string) (wire.Transaction, error) {
		return wire.Transaction{ID: id, State: "committed", Branches: []wire.Branch{{Service: "payments"}, {Service: "stock"}}}, nil
	}
	s.ReadRecords = func(_ context.Context, _ *txn.Service, wanted []lostcommits.RecordRef) ([]evidence.State, error) {
		return slices.Repeat([]evidence.State{evidence.Absent}, len(wanted)), nil
	}
	s.Uncompared = func(context.Context, bool) (_, _ []string) { return nil, nil }
	var got []string
	for q, more := (wire.RecoveryQuery{}), true; more; more = q.PageToken != "" {
		page, err := s.List(t.Context(), q)
		if err != nil || len(page.Entries) > entriesPerPage {
			t.Fatalf("a page has %d entries: %v", len(page.Entries), err)
		}
		for _, e := range page.Entries {
			got = append(got, e.Transaction.ID)
		}
		q.PageToken = page.NextPageToken
	}
	if !slices.Equal(got, want) {
		t.Errorf("the pages have %d entries, want %d in order", len(got), len(want))
	}
}

func TestEmptyListNamesTheServicesThatAreNotCompared(t *testing.T) {
	s := Source{
		Transactions: func(context.Context, wire.ListQuery) (page wire.TransactionPage, _ error) { return page, nil },
		Uncompared:   func(context.Context, bool) (_, _ []string) { return []string{"payments"}, []string{"shop", "stock"} },
	}
	page, err := s.List(t.Context(), wire.RecoveryQuery{})
	if err != nil || len(page.Notes) != 2 {
		t.Fatalf("%+v, %v", page, err)
	}
	for i, want := range []string{"payments cannot be read", "shop and stock have not been compared"} {
		if note := page.Notes[i]; !strings.HasPrefix(note, wire.IncompleteNote) || !strings.Contains(note, want) {
			t.Errorf("note = %q, want %q", note, want)
		}
	}
}
