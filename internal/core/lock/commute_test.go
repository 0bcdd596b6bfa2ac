package lock

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestCommuteConflictsWithEverythingButItself(t *testing.T) {
	overlap := func(a, b string) bool { return strings.HasPrefix(a+"/", b+"/") || strings.HasPrefix(b+"/", a+"/") }
	rapid.Check(t, func(t *rapid.T) {
		held, requested := drawNeeds(t, "held", S, X, C, C), drawNeeds(t, "requested", S, X, C, C)
		for _, r := range slices.Concat(requested, held) {
			want := !slices.ContainsFunc(held, func(h Need) bool {
				return overlap(h.Key, r.Key) && (h.Mode != S || r.Mode != S) && (h != r || h.Mode != C)
			})
			whole, steps := NewTable(), NewTable()
			whole.Claim(txnid.Floor(1), 1, Normalize(held))
			for _, h := range held {
				steps.Extend(txnid.Floor(1), 1, Normalize([]Need{h}))
			}
			for _, table := range []*Table{whole, steps} {
				if got := table.Claim(txnid.Floor(2), 2, Normalize([]Need{r})); got != want {
					t.Fatalf("%v beside %v: granted = %t, want %t\n%s", r, held, got, want, table)
				}
			}
		}
	})
}

func TestReaderOfHotKeyDoesNotStarve(t *testing.T) {
	const holders = 500
	table := NewTable()
	table.WoundWait()
	claim := func(age uint64, mode Mode) bool {
		return table.Claim(txnid.Floor(age), age, Normalize([]Need{{"bank/1", mode}}))
	}
	for i := range uint64(holders) {
		if !claim(i, C) {
			t.Fatalf("holder %d waits", i)
		}
	}
	reader, later := txnid.Floor(holders), txnid.Floor(holders+1)
	if claim(holders, S) || claim(holders+1, C) || claim(holders+2, C) {
		t.Fatal("the reader, or a claim behind it, was granted")
	}
	if table.claims[later].outstanding().holdersToScan() != nil {
		t.Error("a claim that waits only for the reader scans the holders")
	}
	var woken []txnid.ID
	for i := range uint64(holders) {
		woken = table.Drop(txnid.Floor(i), woken)
	}
	if !slices.Equal(woken, []txnid.ID{reader}) {
		t.Fatalf("the holders woke %v, want only the reader", woken)
	}
	if woken = table.Drop(reader, nil); len(woken) != 2 {
		t.Errorf("the reader woke %v, want both claims behind it", woken)
	}
}
