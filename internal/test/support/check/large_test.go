//go:build deep

package check

import (
	"math/rand/v2"
	"strconv"
	"testing"
)

// large is a history of 20,000 transactions, in parts with keys of their own.
func large(t testing.TB, level string) []Txn {
	t.Helper()
	y := &toy{rng: rand.New(rand.NewPCG(1, 1)), level: level}
	// Keys grow with the history in the toy; a short list per key is what tests use.
	var events []Event
	for i := range 40 {
		part := y.run(500)
		y.history = Recorder{}
		for _, e := range part {
			for j := range e.Mops {
				e.Mops[j].Key += strconv.Itoa(i)
			}
			events = append(events, e)
		}
	}
	txns, err := Pair(events)
	if err != nil {
		t.Fatal(err)
	}
	return txns
}

func TestLargeHistories(t *testing.T) {
	for level, anomalous := range map[string]bool{"locking": false, "committed": true, "snapshot": true} {
		txns := large(t, level)
		if found := Check(txns, StrictSerializable); len(txns) < 20_000 || len(found) > 0 != anomalous {
			t.Errorf("%s: %d anomalies in %d transactions; want any = %t in at least 20,000", level, len(found), len(txns), anomalous)
		}
	}
}

// BenchmarkCheck checks a history without anomalies.
func BenchmarkCheck(b *testing.B) {
	txns := large(b, "locking")
	for b.Loop() {
		if found := Check(txns, StrictSerializable); len(found) > 0 {
			b.Fatal(kinds(found))
		}
	}
	b.ReportMetric(float64(len(txns)), "transactions")
}
