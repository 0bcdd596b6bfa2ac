//go:build integration

package participant_test

import (
	"errors"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/participant"
)

// Only MariaDB keeps the connections of prepared branches. On MySQL every prepare below votes yes.
func TestPreparedBranchesHoldConnectionsOnMariaDBNotMySQL(t *testing.T) {
	s, now := mysqltest.Start(t, mysqltest.Options{}), time.Now().UnixMilli()
	// withThreeSlots starts a participant that has three slots for XA transactions, and opens the given
	// number of branches.
	withThreeSlots := func(t *testing.T, open int) *participant.Participant {
		db := s.Open(t, mysqlLedgerDatabase(t, s))
		db.SetMaxOpenConns(5)
		p := start(t, db, withMySQL(true))
		for range open {
			transaction := newID()
			if x := retryCall(t, p.Execute, executeCall(transaction, 0, debit(transaction[24:]))); !x.Executed {
				t.Fatalf("execute: %+v", x)
			}
		}
		return p
	}
	preparedNowhere := func(account string) *participant.Call {
		c := prepareCall(newID(), debit(account))
		c.MayWait = true
		return c
	}

	t.Run("an open branch does not hide a stall", func(t *testing.T) {
		p := withThreeSlots(t, 1)
		vote(t, p, prepareCall(id(now+10), debit("a")), "yes")
		vote(t, p, prepareCall(id(now+20), debit("b")), "yes")
		if older := prepareCall(id(now), debit("c")); !s.MariaDB {
			vote(t, p, older, "yes")
		} else if v := vote(t, p, older, "no"); !v.Retryable {
			t.Errorf("got %+v, want a retryable no", v)
		}
	})

	t.Run("the last slot is for transactions that can complete", func(t *testing.T) {
		p := withThreeSlots(t, 0)
		vote(t, p, preparedNowhere("a"), "yes")
		vote(t, p, preparedNowhere("b"), "yes")
		if v, err := p.Prepare(t.Context(), of(preparedNowhere("c"))); errors.Is(err, participant.ErrOverloaded) != s.MariaDB {
			t.Errorf("a transaction that is prepared nowhere: got %+v, %v", v, err)
		}
		onePhase := preparedNowhere("d")
		onePhase.OnePhase = true
		vote(t, p, onePhase, "yes")
		vote(t, p, prepareCall(id(now-10), debit("e")), "yes")
	})

	t.Run("any transaction may take the only slot that open branches leave", func(t *testing.T) {
		vote(t, withThreeSlots(t, 2), preparedNowhere("a"), "yes")
	})
}
