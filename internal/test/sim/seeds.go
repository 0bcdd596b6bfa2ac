package sim

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"
)

var (
	seedsFlag = flag.Int("seeds", 0, "how many seeds a test runs; 0: the number for this tier")
	seedFlag  = flag.Uint64("seed", 0, "the first of them")
	linesFlag = flag.Bool("lines", false, "print every line of the first seed's run")
)

// Run runs one seed. If lines is not nil, it receives the run's log.
type Run func(seed uint64, lines *Lines) Result

// Batch is the combined result of many seeds.
type Batch struct {
	Runs    int
	Virtual time.Duration
	Met     Counters

	t      *testing.T
	usual  int
	failed *Result // result of the lowest failing seed; nil if all passed
}

// Seeds runs a batch of seeds in parallel on all CPUs, each seed on one goroutine. With the build tag
// "integration" it runs usual seeds, and otherwise a share of them; the -seeds flag overrides both. If a seed
// fails, the test stops and prints the last lines of that run and the command that reproduces it.
func Seeds(t *testing.T, usual int, run Run) *Batch {
	t.Helper()
	if *linesFlag {
		run(*seedFlag, &Lines{all: func(s string) { fmt.Fprintln(os.Stdout, s) }})
	}
	b := &Batch{Met: Counters{}, t: t, usual: usual}
	n := max(1, usual/seedDivisor)
	if *seedsFlag > 0 {
		n = *seedsFlag
	}
	b.run(*seedFlag, n, run)
	if f := b.failed; f != nil {
		// scripts/mutants.sh reads this hint.
		repeat := fmt.Sprintf("repeat: scripts/go.sh test %s -run '^%s$' -seeds=1 -seed=%d -lines", pkg(), t.Name(), f.Seed)
		lines := &Lines{}
		if again := run(f.Seed, lines); again.Failure == "" || again.Trace != f.Trace {
			t.Fatalf("%s\nbut the failure does not reproduce, so the simulator is not deterministic: %s\n%s", f.Failure, again.Failure, repeat)
		}
		t.Fatalf("%s\n%s\n%s", strings.Join(lines.Last(), "\n"), f.Failure, repeat)
	}
	return b
}

// run runs n seeds starting at first. It stops early when a seed fails, but lower seeds still complete.
func (b *Batch) run(first uint64, n int, run Run) {
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // a run allocates much and keeps little
	var mu sync.Mutex
	var wg sync.WaitGroup
	next := 0
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for {
				mu.Lock()
				i := next
				next++
				done := i >= n || b.failed != nil
				mu.Unlock()
				if done {
					return
				}
				res := run(first+uint64(i), nil)
				mu.Lock()
				b.add(&res)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
}

func (b *Batch) add(r *Result) {
	b.Runs++
	b.Virtual += time.Duration(r.VirtualUs) * time.Microsecond
	b.Met.Add(r.Met)
	if r.Failure != "" && (b.failed == nil || r.Seed < b.failed.Seed) {
		b.failed = r
	}
}

// MustMeet fails the test if any of the situations was never reached. The check is skipped for a batch
// that is smaller than usual, which cannot be expected to reach them all.
func (b *Batch) MustMeet(all ...Situation) {
	b.t.Helper()
	var out strings.Builder
	b.Met.Print(&out, all)
	b.t.Logf("%d seeds, %s of virtual time\n%s", b.Runs, b.Virtual.Round(time.Second), out.String())
	if missing := b.Met.Missing(all); len(missing) > 0 && b.Runs >= b.usual {
		b.t.Errorf("situations not reached in %d seeds: %q", b.Runs, missing)
	}
}

// SameSeed checks determinism: each seed must produce the same run with and without logging, and
// different seeds must produce different runs.
func SameSeed(t *testing.T, seeds uint64, run Run) {
	t.Helper()
	seeds = max(2, seeds/seedDivisor)
	traces := map[uint64]bool{}
	for seed := range seeds {
		a, b := run(seed, nil), run(seed, &Lines{})
		if a.Trace != b.Trace || a.VirtualUs != b.VirtualUs || !maps.Equal(a.Met, b.Met) {
			t.Fatalf("seed %d: trace %x after %d us, then %x after %d us", seed, a.Trace, a.VirtualUs, b.Trace, b.VirtualUs)
		}
		traces[a.Trace] = true
	}
	if len(traces) < int(seeds) {
		t.Fatalf("%d seeds, %d traces", seeds, len(traces))
	}
}

// pkg returns the import path of the package under test.
func pkg() string {
	info, _ := debug.ReadBuildInfo()
	return strings.TrimSuffix(info.Path, ".test")
}
