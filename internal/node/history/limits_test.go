package history

import (
	"strings"
	"testing"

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
