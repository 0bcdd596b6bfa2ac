package jointmarks

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	probe   = "aaaaaaaaaa"
	ledger  = "bbbbbbbbbbbb"
	stock   = "cccccccccccc"
	perTest = 1000 // marks in a round
)

type mark struct {
	id    txnid.ID
	scope string
}

// world is a table of marks, and the databases that they name. Its time is virtual.
type world struct {
	*Cleaner

	mu       sync.Mutex
	marks    []mark // in the order of their ids
	lastMs   uint64
	scans    int
	prepared map[string][]txnid.ID
	failing  map[string]error
	locked   txnid.ID
	onList   func() // runs once, after a listing was made
}

func newWorld(t *testing.T, setUp func(*world)) *world {
	w := &world{prepared: map[string][]txnid.ID{}, failing: map[string]error{}}
	setUp(w)
	w.Cleaner = start(&Cleaner{table: w, list: w.listBranches, interval: defaultInterval, maxMarks: perTest, log: slog.New(slog.DiscardHandler)})
	t.Cleanup(w.Close)
	synctest.Wait()
	return w
}

func (w *world) commit(n int, databases ...string) (last txnid.ID) {
	for range n {
		w.lastMs++
		last = txnid.Floor(w.lastMs)
		w.marks = append(w.marks, mark{last, strings.Join(append([]string{probe}, databases...), "-")})
	}
	return last
}

func (w *world) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) Scan(_ context.Context, visit func(txnid.ID, string) bool) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.scans++
	for _, m := range w.marks {
		if !visit(m.id, m.scope) {
			break
		}
	}
	return nil
}

func (w *world) Delete(_ context.Context, ids []txnid.ID) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Contains(ids, w.locked) {
		return errors.New("lock timeout")
	}
	w.marks = slices.DeleteFunc(w.marks, func(m mark) bool { return slices.Contains(ids, m.id) })
	return nil
}

func (w *world) listBranches(_ context.Context, digest string) ([]txnid.ID, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	listed := slices.Clone(w.prepared[digest])
	if w.onList != nil {
		w.onList()
		w.onList = nil
	}
	return listed, w.failing[digest]
}

// after lets some rounds pass, and checks how many marks remain.
func (w *world) after(t *testing.T, rounds, want int) {
	t.Helper()
	time.Sleep(time.Duration(rounds) * defaultInterval)
	synctest.Wait()
	w.change(func() {
		if len(w.marks) != want {
			t.Errorf("%d marks remain, want %d", len(w.marks), want)
		}
	})
}

func TestMarkOutlivesEachOfItsBranches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, func(w *world) {
			w.commit(10)
			w.commit(10, ledger)
			id := w.commit(10, ledger, stock)
			w.prepared[ledger], w.prepared[stock] = []txnid.ID{id}, []txnid.ID{id}
		})
		w.after(t, 3, 1)
		w.change(func() { w.prepared[ledger] = nil })
		w.after(t, 3, 1)
		w.change(func() { w.prepared[stock] = nil })
		w.after(t, 1, 0)
	})
}

func TestListingSaysNothingOfLaterMarks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, func(w *world) {
			w.commit(1, ledger)
			w.onList = func() { w.prepared[ledger] = []txnid.ID{w.commit(1, ledger)} }
		})
		w.after(t, 3, 1)
	})
}

func TestProbeStaysForAnInterval(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, func(w *world) { w.commit(1) })
		time.Sleep(defaultInterval - time.Second)
		w.change(func() { w.commit(1) })
		w.after(t, 1, 1)
		w.after(t, 1, 0)
	})
}

func TestKeptMarksDoNotStarveTheRest(t *testing.T) {
	for name, c := range map[string]struct {
		err      error
		reported bool
	}{"silent": {errors.New("no response"), true}, "removed": {joint.ErrUnregistered, false}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const kept = 5 * perTest
				w := newWorld(t, func(w *world) {
					w.commit(kept, ledger, stock)
					w.failing[stock] = c.err
				})
				for range 5 {
					w.change(func() { w.commit(perTest-1, ledger) })
					w.after(t, 1, kept+perTest-1)
				}
				if f := w.Failure(); (f.Error != "") != c.reported || c.reported && f.AgeMs != (4*defaultInterval).Milliseconds() {
					t.Errorf("the failure is %+v", f)
				}
				w.change(func() { w.failing[stock] = nil })
				w.after(t, 1+kept/perTest, 0)
				if f := w.Failure(); f.Error != "" {
					t.Errorf("the failure remains: %+v", f)
				}
			})
		})
	}
}

func TestLockedMarkKeepsOnlyItsBatch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, func(w *world) {
			w.locked = w.commit(1, ledger)
			w.commit(perTest-1, ledger)
		})
		w.after(t, 1, batchMarks)
		if f := w.Failure(); !strings.Contains(f.Error, "lock timeout") {
			t.Errorf("the failure is %+v", f)
		}
	})
}

func TestRestsUntilFirstUse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, func(*world) {})
		w.after(t, 10, 0)
		w.change(func() {
			if w.scans != 1 || w.Used() {
				t.Errorf("%d scans without joint commits, and Used is %t", w.scans, w.Used())
			}
			w.commit(1)
		})
		w.NoteUse()
		w.after(t, 1, 0)
	})
}
