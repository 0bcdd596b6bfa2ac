package replog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// inOrder checks that got interleaves the writers' proposals. Each writer's entries must be in
// order, with no gaps except rejected proposals, and must include all acknowledged ones.
func inOrder(t *testing.T, got []string, acknowledged map[string]int, refused map[string]map[int]bool) {
	t.Helper()
	next := map[string]int{}
	for at, d := range got {
		writer, number, ok := strings.Cut(d, "/")
		var n int
		if !ok {
			t.Fatalf("entry %d is %q", at, d)
		}
		if _, err := fmt.Sscanf(number, "%d", &n); err != nil {
			t.Fatalf("entry %d is %q: %v", at, d, err)
		}
		for refused[writer][next[writer]] {
			next[writer]++
		}
		if n != next[writer] {
			t.Fatalf("entry %d: writer %s has %d where %d is next", at, writer, n, next[writer])
		}
		next[writer]++
	}
	for writer, n := range acknowledged {
		if next[writer] < n {
			t.Fatalf("writer %s: %d acknowledged, %d there", writer, n, next[writer])
		}
	}
}

// tally records each writer's acknowledged and rejected proposals. Rejections occur because a
// new leader briefly steps down if it is prompted to campaign again. A copy taken before a
// crash lists the entries that must survive it.
type tally struct {
	mu      sync.Mutex
	n       map[string]int
	refused map[string]map[int]bool
}

func newTally() *tally { return &tally{n: map[string]int{}, refused: map[string]map[int]bool{}} }

func (a *tally) add(writer string, number int, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err == nil:
		a.n[writer] = number + 1
	case errors.Is(err, ErrNotAppended):
		if a.refused[writer] == nil {
			a.refused[writer] = map[int]bool{}
		}
		a.refused[writer][number] = true
	}
}

func (a *tally) copy() map[string]int {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := map[string]int{}
	for k, v := range a.n {
		c[k] = v
	}
	return c
}

// Power fails repeatedly at random moments under load, losing a random part of the unsynced
// data. No acknowledged entry may be lost.
func TestPowerLossKeepsAcknowledgedEntries(t *testing.T) {
	const seed, trials, crashesPerTrial, shards, writers = 20240607, 6, 6, 2, 3
	rng := rand.New(rand.NewPCG(seed, 1))
	for trial := range trials {
		disk := vfs.NewCrashableMem()
		var base [shards]int // entries so far; each trial uses new writer names
		round := 0
		for range crashesPerTrial {
			round++
			var machines []Machine
			var recorders [shards]*recorder
			for s := range shards {
				recorders[s] = newRecorder()
				machines = append(machines, recorders[s])
			}
			cfg := config("data", machines...)
			cfg.FS = disk
			cfg.SnapshotAfterEntries = 150
			cfg.TrailingEntries = 20
			cfg.MemTableBytes = 256 << 10
			cfg.MaxPendingProposals = 16
			l := open(t, cfg)
			acknowledged := [shards]*tally{}
			var wg sync.WaitGroup
			stop := make(chan struct{})
			progress := make(chan struct{}, 1)
			for s := range shards {
				lead(t, l.Group(uint32(s)))
				acknowledged[s] = newTally()
				for w := range writers {
					name := fmt.Sprintf("%d.%d.%d.%d", trial, round, s, w)
					wg.Go(func() {
						for i := 0; ; i++ {
							select {
							case <-stop:
								return
							default:
							}
							l.Group(uint32(s)).Propose(fmt.Appendf(nil, "%s/%d/%0*d", name, i, 1+i%300, 0), func(err error) {
								acknowledged[s].add(name, i, err)
								if err == nil {
									select {
									case progress <- struct{}{}:
									default:
									}
								}
							})
						}
					})
				}
			}
			for range 1 + rng.IntN(120) {
				select {
				case <-progress:
				case <-time.After(20 * time.Second):
					t.Fatal("no progress")
				}
			}
			var must [shards]map[string]int
			for s := range shards {
				must[s] = acknowledged[s].copy()
			}
			crashed := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rand.New(rand.NewPCG(rng.Uint64(), 2))})
			close(stop)
			wg.Wait()
			closeLog(t, l)

			disk = crashed
			machines = nil
			for s := range shards {
				recorders[s] = newRecorder()
				machines = append(machines, recorders[s])
			}
			cfg.FS = disk
			cfg.Machines = machines
			l = open(t, cfg)
			for s := range shards {
				g := l.Group(uint32(s))
				lead(t, g)
				mustPropose(t, g, fmt.Sprintf("%d.%d.%d.probe/0", trial, round, s)) // ensures that all earlier entries are applied
				got := recorders[s].stream()
				inOrder(t, got, must[s], acknowledged[s].refused)
				if len(got) < base[s] {
					t.Fatalf("shard %d: %d entries, %d before", s, len(got), base[s])
				}
				base[s] = len(got)
			}
			closeLog(t, l)
		}
	}
}

// After a crash at any point of initialization, the directory is either complete or
// initialized again.
func TestPowerLossDuringInitializationIsRecoverable(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	for round := range 60 {
		disk := vfs.NewCrashableMem()
		var clone *vfs.MemFS
		crashing := &hookFS{FS: disk}
		at, n := round, 0
		crashing.before = func() {
			if n++; n == at*3 {
				clone = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rand.New(rand.NewPCG(uint64(at), 3))})
			}
		}
		cfg := config("data", newRecorder(), newRecorder())
		cfg.FS = crashing
		l := open(t, cfg)
		closeLog(t, l)
		if clone == nil {
			clone = disk.CrashClone(vfs.CrashCloneCfg{})
		}
		m := newRecorder()
		cfg = config("data", m, newRecorder())
		cfg.FS = clone
		l = open(t, cfg)
		lead(t, l.Group(0))
		mustPropose(t, l.Group(0), "x")
		if got := m.stream(); !slices.Equal(got, []string{"x"}) {
			t.Errorf("round %d: %q", round, got)
		}
		closeLog(t, l)
	}
}
