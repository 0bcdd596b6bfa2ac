package lostcommits

import (
	"fmt"
	"testing"
	"time"
)

func TestRestoredDatabaseIsUncomparedUntilItsLossesAreListed(t *testing.T) {
	inWorld(t, func(w *world, db *database) {
		expect := func(when, want string) {
			w.unlocked(func() {
				if got := fmt.Sprint(w.verifier.Uncompared(w.t.Context(), false)); got != want {
					w.t.Errorf("%s, the silent and the waiting services are %s, want %s", when, got, want)
				}
			})
		}
		backup := db.copy("b")
		w.commit(db, 3)
		w.use(db, nil)
		expect("with one instance down", "[] []")
		w.use(nil, nil)
		expect("with all instances down", "[db] []")
		w.use(backup, backup)
		expect("right after the restore", "[] [db]")
		w.pass(time.Minute)
		expect("after the comparison", "[] []")
	})
}
