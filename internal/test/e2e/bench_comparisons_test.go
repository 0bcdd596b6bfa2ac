//go:build deep

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/assent-tx/assent/scripts/performance/experiments"
)

// experimentReport runs an experiment of scripts/performance, and decodes its report.
func experimentReport[T any](t testing.TB, args ...string) *T {
	t.Helper()
	args = append(args, "--assent", must(t, released), "--output", "json") // built before the timeout starts
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var out bytes.Buffer
	if err := experiments.Run(ctx, args, &out, t.Output()); err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	r := new(T)
	if err := json.Unmarshal(out.Bytes(), r); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	return r
}

// The participants reject unsigned calls, so the audit passes only if every call was signed.
func TestBenchProtectedSignsEveryCall(t *testing.T) {
	r := experimentReport[experiments.ProtectedReport](t, "protection", "--tls", "--token", "--concurrency", "8", "--rounds", "2", "--duration", "400ms", "--warmup", "50ms")
	if !r.TLS || !r.Token || r.Plain.Transactions == 0 || r.Protected.Transactions == 0 || len(r.Ratios) != 2 || r.Ratio <= 0 ||
		r.Own.Transactions == 0 || len(r.OwnRatios) != 2 || r.OwnRatio <= 0 {
		t.Errorf("%+v", r)
	}
}

func TestBenchBatchingMeasuresBothModes(t *testing.T) {
	t.Parallel()
	r := experimentReport[experiments.Batching](t, "batching", "--rounds", "1", "--duration", "400ms", "--warmup", "50ms")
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

func TestBenchLookupsMeasuresBothArchives(t *testing.T) {
	t.Parallel()
	r := experimentReport[experiments.Lookups](t, "lookups", "--records", "1000")
	for want, a := range map[int]experiments.Archive{10: r.Small, 1000: r.Large} {
		if a.Records != want || a.BytesPerRecord <= 0 || a.LookupP50 <= 0 || a.RSS <= 0 {
			t.Errorf("the archive of %d records: %+v", want, a)
		}
	}
}

func TestBenchIdempotencyMeasuresWithAndWithoutKeys(t *testing.T) {
	t.Parallel()
	r := experimentReport[experiments.Idempotency](t, "idempotency", "--records", "1000", "--concurrency", "4", "--rounds", "1", "--duration", "5s")
	if r.With.Transactions == 0 || r.Without.Transactions == 0 || len(r.Ratios) != 1 {
		t.Errorf("got %d transactions with keys, %d without and the ratios %v; want both kinds and one ratio", r.With.Transactions, r.Without.Transactions, r.Ratios)
	}
}
