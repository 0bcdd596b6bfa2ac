package history

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestAPageIsLimitedInBytes(t *testing.T) {
	const records, recordBytes = 30, MaxPageBytes / 20
	f := open(t, func(c *Config) { c.MaxBytes = DefaultMaxBytes })
	for n := uint64(1); n <= records; n++ {
		r := sample(0, n)
		r.Transaction.State = "aborted"
		r.Transaction.Abort = &wire.Abort{Reason: reason.VotedNo, Message: strings.Repeat("x", recordBytes)}
		f.Add(0, n, r.ArchivedMs, source{r})
	}
	testkit.NoError(t, f.Flush(t.Context()))
	if ids, pages := f.searchAll(wire.SearchQuery{}, 1000); len(ids) != records || pages != 2 {
		t.Errorf("got %d records in %d pages, want %d in 2", len(ids), pages, records)
	}
}

// A missing record would be a key gap, which blocks every new idempotency key.
func TestTheLargestRecordIsArchived(t *testing.T) {
	t.Run("with the most results that it keeps", func(t *testing.T) { archiveLargestRecord(t, maxRecordBytes/4-8, true) })
	t.Run("with more results", func(t *testing.T) { archiveLargestRecord(t, maxRecordBytes, false) })
}

func archiveLargestRecord(t *testing.T, resultBytes int, kept bool) {
	f := open(t, func(c *Config) { c.MaxBytes = DefaultMaxBytes })
	name, text := strings.Repeat("n", txn.MaxNameBytes), strings.Repeat("€", txn.MaxMessageBytes)
	r := sample(0, 1)
	r.Transaction.Owner, r.Transaction.IdempotencyKey, r.HoldsKey = "shop", "reindex", true
	r.Transaction.Branches = slices.Repeat([]wire.Branch{{
		Service: name, Action: name, State: "committed", Vote: "yes", When: "after_commit", Hazard: "unknown", Operations: txn.MaxOps,
		Order: text, LastError: text, Resolution: text, Settlement: &wire.Settlement{Outcome: "committed", Reason: text, At: r.Transaction.Ended},
	}}, txn.MaxBranches)
	r.Transaction.Branches[0].Order, r.Transaction.Branches[0].When = "short", "before_commit"
	r.SetResults([]txn.BranchResults{{Values: [][]byte{make([]byte, resultBytes)}}})
	f.Add(0, 1, r.ArchivedMs, source{r})
	f.addKeyed(2, 3)
	f.restart(func() {})
	f.wantOpen("after the large record")

	holder := f.findKey("shop", "reindex").Holder
	if holder == nil || len(holder.Transaction.Branches) != txn.MaxBranches {
		t.Fatal("the record is missing, or lacks branches")
	}
	if b := holder.WithResults().Branches[0]; b.Omitted == kept || kept != (len(b.Result) == resultBytes) {
		t.Errorf("the result has %d bytes; omitted: %t", len(b.Result), b.Omitted)
	}
	first, last := holder.Transaction.Branches[0], holder.Transaction.Branches[txn.MaxBranches-1]
	start, marked := strings.CutSuffix(last.Order, "…")
	if first.Order != "short" || last.Service != name || !marked || start == "" || strings.Trim(start, "€") != "" {
		t.Errorf("only long texts may be cut, visibly and between characters: got %q, %q, %q", first.Order, last.Service, last.Order)
	}
}
