package lostcommits

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
)

func TestServiceThatHasLostNothingKeepsItsRecordsWhileItIsInQuestion(t *testing.T) {
	inWorld(t, func(w *world, db *database) {
		w.listFails = true
		w.pass(time.Minute)
		w.expect("a")

		w.inQuestion, w.listFails = true, false
		searches := w.searches
		w.pass(time.Minute)
		w.expect(txn.NoRun)
		if w.searches != searches {
			t.Errorf("an unchanged server was compared in %d searches", w.searches-searches)
		}

		w.listFails = true // a new leader that cannot read the list must not resume the clean-up
		w.use(db.copy("b"), nil)
		w.restart()
		w.pass(time.Minute)
		w.expect(txn.NoRun)

		w.inQuestion, w.listFails = false, false
		w.pass(time.Minute)
		w.expect("b")
	})
}
