//go:build integration

package plainsql

import (
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// rowLock is how the application locks account 1 while a case runs.
type rowLock int

const (
	unlocked         rowLock = iota
	lockedBriefly            // until the first transaction has waited for a while
	updatedBriefly           // likewise, but the application then commits a new version of the row
	lockedThroughout         // for longer than the agent's --lock-timeout
)

// A brief lock outlasts the timeouts that the agents set by themselves: at most 200 ms in a group, and a second in an expiry.
// It counts from the first wait that the server shows, so a slow machine cannot shorten it.
const (
	briefLock       = 300 * time.Millisecond
	briefExpiryLock = 1200 * time.Millisecond
)

// contend calls f, which runs the case's statements, while the application has the case's lock.
func (r *run) contend(f func()) {
	if r.lock == unlocked || r.contended && r.lock != lockedThroughout {
		f()
		return
	}
	r.contended = true
	tx, err := r.db.admin.Begin()
	testkit.NoError(r.t, err)
	statement := "SELECT 1 FROM account WHERE id = 1 FOR UPDATE"
	if r.lock == updatedBriefly {
		statement = "UPDATE account SET n = n WHERE id = 1"
	}
	_, err = tx.Exec(statement)
	testkit.NoError(r.t, err)
	duration, waitsBefore := briefLock, r.countLockWaits()
	if r.way.has(expires) {
		duration = briefExpiryLock
	}
	var returned atomic.Bool
	var holding sync.WaitGroup
	defer holding.Wait()
	defer returned.Store(true)
	holding.Go(func() {
		testkit.Poll(func() bool { return returned.Load() || r.lock != lockedThroughout && r.countLockWaits() > waitsBefore })
		testkit.Poller{Timeout: duration}.Poll(returned.Load)
		if err := tx.Commit(); err != nil {
			r.t.Error(err)
		}
	})
	f()
}

func (r *run) countLockWaits() int {
	columns, rows, err := query(r.t.Context(), r.db.admin, r.db.lockWaits)
	if err != nil {
		r.t.Error(err)
		return 0
	}
	return testkit.Must(strconv.Atoi(rows[0][len(columns)-1]))
}
