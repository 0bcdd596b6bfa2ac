package lostcommits

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// grow moves the history of all shards to shard 0, where a growth would have left it.
func (w *world) grow() {
	all := slices.Concat(w.history[:]...)
	slices.SortFunc(all, func(a, b wire.Transaction) int { return strings.Compare(a.ID, b.ID) })
	w.history, w.grown = [shards][]wire.Transaction{all}, true
}

func (w *world) forgetAsOneShard(db *database) {
	w.forget(db)
	db.watermarks = []evidence.Watermark{{Shards: 1, Below: db.watermarks[0].Below}}
}

func TestInheritedRowsDeletedDuringAComparisonAreNotLost(t *testing.T) {
	for _, run := range []string{"a", ""} {
		inWorld(t, func(w *world, db *database) {
			db.run = run
			w.commit(db, 10)
			w.grow()
			w.onSearch = func() { w.forgetAsOneShard(db) }
			w.verify()
			w.expect(run)
		})
	}
}

func TestGrownClusterComparesAllShardsFromOneWatermark(t *testing.T) {
	inWorld(t, func(w *world, db *database) {
		w.commit(db, 4)
		w.forgetAsOneShard(db)
		w.coverage.CompleteSince = unixMs(w.watermarkMs)
		w.pass(time.Second)
		lost := []string{w.add().ID, w.add().ID}
		w.grow()
		w.pass(time.Second)
		lost = append(lost, w.add().ID, w.add().ID)
		if c := w.verify(); len(c.Unverified) > 0 {
			w.t.Errorf("the history reaches back to the watermark, but: %v", c.Unverified)
		}
		w.expect("a", lost...)
	})
}
