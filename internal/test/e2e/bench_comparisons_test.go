//go:build deep

package e2e

import (
	"testing"

	"github.com/assent-tx/assent/internal/bench"
)

func TestBenchBatchingMeasuresBothModes(t *testing.T) {
	t.Parallel()
	r := benchReport[bench.Batching](t, "--batching", "--rounds", "1", "--duration", "400ms", "--warmup", "50ms")
	if len(r.Rows) != 2 {
		t.Fatalf("%d rows, want 2", len(r.Rows))
	}
	for _, row := range r.Rows {
		if row.Batched.Transactions == 0 || row.Unbatched.Transactions == 0 || row.Ratio <= 0 || row.Batched.EqualRSS <= 0 || row.Unbatched.CallsPerBatch != 0 {
			t.Errorf("ratio %v\nbatched: %+v\nunbatched: %+v", row.Ratio, row.Batched, row.Unbatched)
		}
	}
	if many := r.Rows[1].Batched; many.CallsPerBatch <= 1 {
		t.Errorf("%v calls per batch at %d clients", many.CallsPerBatch, many.Concurrency)
	}
}

func TestBenchHistoryMeasuresArchivingAndLookups(t *testing.T) {
	t.Parallel()
	r := benchReport[bench.History](t, "--history", "--records", "1000", "--concurrency", "4", "--rounds", "1", "--duration", "5s")
	if r.With.Transactions == 0 || r.Without.Transactions == 0 || r.Archived == 0 || r.Dropped != 0 || len(r.Goals) == 0 {
		t.Errorf("%+v", r)
	}
	for want, a := range map[int]bench.Archive{10: r.Small, 1000: r.Large} {
		if a.Records != want || a.BytesPerRecord <= 0 || a.LookupP50 <= 0 || a.RSS <= 0 {
			t.Errorf("the archive of %d records: %+v", want, a)
		}
	}
}

func TestBenchIdempotencyMeasuresWithAndWithoutKeys(t *testing.T) {
	t.Parallel()
	r := benchReport[bench.Idempotency](t, "--idempotency", "--records", "1000", "--concurrency", "4", "--rounds", "1", "--duration", "5s")
	if r.With.Transactions == 0 || r.Without.Transactions == 0 || len(r.Ratios) != 1 {
		t.Errorf("got %d transactions with keys, %d without and the ratios %v; want both kinds and one ratio", r.With.Transactions, r.Without.Transactions, r.Ratios)
	}
}
