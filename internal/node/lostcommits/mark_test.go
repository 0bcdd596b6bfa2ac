package lostcommits

import (
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestMarkIsFoundWhileAnyInstanceResponds(t *testing.T) {
	inWorld(t, func(w *world, db *database) {
		for _, instance := range []string{"one", "two"} {
			url := "http://" + instance + ".test"
			check := []txn.ServiceAction{{Name: localcommit.PostgreSQLCheck, DoURL: url}}
			w.apply(txn.AppendPutService(nil, &txn.Service{Name: "db", Instance: instance, CommitURL: url, StatusURL: url, Actions: check}))
		}
		expect := func(id txnid.ID, wantMarked string, wantSilent ...string) {
			w.unlocked(func() {
				marked, silent := w.verifier.FindMark(w.t.Context(), w.Services(), id)
				if marked != wantMarked || !slices.Equal(silent, wantSilent) {
					w.t.Errorf("marked at %q and no response from %v, want %q and %v", marked, silent, wantMarked, wantSilent)
				}
			})
		}
		committed, other := txnid.Floor(2), txnid.Floor(3)
		db.rows[committed.String()] = rm.OutcomeCommitted

		w.use(nil, db)
		expect(committed, "db")
		expect(other, "")
		w.use(db, nil)
		expect(committed, "db")
		w.use(db, &database{hangs: true})
		began := time.Now()
		expect(other, "")
		if waited := time.Since(began); waited > markGrace { // in virtual time
			w.t.Errorf("the lookup has waited %v for an instance that hangs", waited)
		}
		w.use(nil, nil)
		expect(committed, "", "db")
	})
}
