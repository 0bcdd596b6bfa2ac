//go:build integration

package replog

import (
	"os"
	"slices"
	"testing"
)

// Every bit flip before the last record of a write-ahead file is either harmless or detected.
func TestEveryFlippedByteOfAKilledLogIsFound(t *testing.T) {
	for _, shape := range []struct{ large, small int }{{0, 400}, {20, 30}} {
		dir, _ := killed(t, shape.large, shape.small)
		name := theFile(t, dir, dbName+"/*.log")
		num, nonce := walNumber(t, name), nonceOf(t, dir)
		sound, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		want, err := checkWAL(sound, num, nonce)
		if err != nil || want.closed || want.records < shape.small+shape.large/4 {
			t.Fatalf("the intact file: %+v, %v", want, err)
		}
		from, to := lastRecord(t, sound, num)
		step := max(1, to/4000)
		missed := 0
		for i := 0; i < from; i += step {
			bad := slices.Clone(sound)
			bad[i] ^= 1 << (i % 8)
			if got, err := checkWAL(bad, num, nonce); err == nil && got != want {
				missed++
				t.Errorf("offset %d of %d: %+v, want an error or %+v", i, from, got, want)
			}
		}
		if missed > 0 {
			t.Errorf("%d flips of %d were missed", missed, from/step)
		}
		// Only in the last record is corruption indistinguishable from a torn write.
		bad := slices.Clone(sound)
		bad[to-1] ^= 1
		if got, err := checkWAL(bad, num, nonce); err != nil || got.offset != from {
			t.Errorf("last record: %+v, %v, want the end at %d", got, err, from)
		}
	}
}
