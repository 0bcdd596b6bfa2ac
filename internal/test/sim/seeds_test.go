package sim

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func readNil(p *int) int { return *p }

func writeNil(p *int) { *p = 1 }

// failInFiveWays passes half of the seeds. The last digit of any other seed selects its failure.
func failInFiveWays(seed uint64, lines *Lines) Result {
	if seed%10 == 9 {
		panic("before the run")
	}
	w := NewWorld(seed, 1, lines)
	return w.Run(func() {
		w.Line("a line of seed %d", seed)
		switch seed % 10 {
		case 5:
			w.Fail("%x..beef committed twice at s%d\nstate %c", seed<<20, seed, 'a'+rune(seed%26))
		case 6:
			w.Fail("locks remain: %v", slices.Repeat([]uint64{seed}, int(seed)))
		case 7:
			w.Mix(uint64(readNil(nil)))
		case 8:
			writeNil(nil)
		}
	})
}

func TestBatchReportsTheLowestSeedOfEachKind(t *testing.T) {
	b := newBatch(t, 0)
	b.run(0, 100, false, failInFiveWays)
	report := b.report(failInFiveWays)
	var seeds []string
	for _, m := range regexp.MustCompile(`(?m)^10 of 100 seeds, .*\nrepeat: .* -seed=(\d+) `).FindAllStringSubmatch(report, -1) {
		seeds = append(seeds, m[1])
	}
	if want := []string{"5", "6", "7", "8", "9"}; !slices.Equal(seeds, want) {
		t.Errorf("reported seeds %v, want %v:\n%s", seeds, want, report)
	}
	for _, want := range []string{"a line of seed 5", "panic in sim.readNil", "panic in sim.writeNil"} {
		if !strings.Contains(report, want) {
			t.Errorf("the report lacks %q:\n%s", want, report)
		}
	}
}

func TestFailFastStopsTheBatch(t *testing.T) {
	const seeds = 100_000
	b := newBatch(t, 0)
	b.run(0, seeds, true, failInFiveWays)
	if report := b.report(failInFiveWays); b.Runs == seeds || !strings.Contains(report, "-seed=5 ") {
		t.Errorf("%d seeds ran, want an early end that names seed 5:\n%s", b.Runs, report)
	}
}

func TestBatchReportsAFailureThatDoesNotReproduce(t *testing.T) {
	b := newBatch(t, 0)
	b.run(5, 1, false, failInFiveWays)
	report := b.report(func(seed uint64, _ *Lines) Result { return Result{Seed: seed} })
	if !strings.Contains(report, "not deterministic") {
		t.Errorf("the report must say that the second run passed:\n%s", report)
	}
}
