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
		w.expect(pausedRun("a"))
		if w.searches != searches {
			t.Errorf("an unchanged server was compared in %d searches", w.searches-searches)
		}

		w.listFails = true // a new leader that cannot read the list must not resume the clean-up
		w.use(db.copy("b"), nil)
		w.restart()
		w.pass(time.Minute)
		w.expect(pausedRun("b"))

		w.inQuestion, w.listFails = false, false
		w.pass(time.Minute)
		w.expect("b")
	})
}

func TestHazardOnAnUnchangedServerDoesNotBecomeALostCommit(t *testing.T) {
	inWorld(t, func(w *world, _ *database) {
		w.add().Branches[1].State = "hazard"
		w.inQuestion = true
		searches := w.searches
		w.pass(time.Minute)
		w.restart()
		w.pass(time.Minute)
		if w.searches != searches {
			t.Errorf("a new leader compared an unchanged server in %d searches", w.searches-searches)
		}

		w.unlocked(func() { w.verifier.Suspect("db") }) // an agent has restarted
		w.pass(time.Minute)
		searches, w.inQuestion = w.searches, false
		w.pass(time.Minute)
		w.expect("a")
		if w.searches != searches {
			t.Errorf("resuming the clean-up took %d searches", w.searches-searches)
		}
	})
}

func TestNewLeaderWaitsForItsSweepBeforeItResumesTheCleanUp(t *testing.T) {
	inWorld(t, func(w *world, _ *database) {
		w.inQuestion = true
		w.pass(time.Minute)
		w.inQuestion = false // only the old leader knew the orphan
		w.restart()
		w.pass(settleTime - time.Second)
		w.expect(pausedRun("a"))
	})
}

func TestFailoverIsComparedWhileTheCleanUpIsPaused(t *testing.T) {
	inWorld(t, func(w *world, db *database) {
		w.inQuestion = true
		w.pass(time.Minute)
		standby := db.copy("b")
		lost := w.commit(db, 2)
		w.use(standby, nil)
		w.pass(time.Minute)
		w.expect(txn.NoRun, lost...)

		w.use(db, nil)
		w.pass(time.Minute)
		w.expect(pausedRun("a"))
	})
}
