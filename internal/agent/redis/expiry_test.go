//go:build integration

package redis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// prepareAndOutlast calls setup with a time to live in milliseconds, prepares the commands, and returns once that time
// has passed. The commands must vote no if they come too late.
func (f *fixture) prepareAndOutlast(setup func(ttl int), list string) *participant.Call {
	f.Helper()
	for ttl := 200; ; ttl *= 2 {
		setup(ttl)
		f.do(fmt.Sprintf("SET witness 1 PX %d", ttl))
		c := newBranch(commands(list))
		v, err := f.db.Prepare(f.Context(), c)
		testkit.NoError(f, err)
		if v.Vote == "yes" {
			testkit.Await(f, "the witness expires", func() bool { return f.do("EXISTS witness") == "0" })
			return c
		}
		if !strings.Contains(v.Reason, "there is none") {
			f.Fatalf("vote = %+v", v)
		}
	}
}

func TestKeyThatOutlivesItsTimeIsAnnouncedAsExpired(t *testing.T) {
	t.Parallel()
	f := openOn(t, redistest.Start(t, redistest.Options{Args: []string{"--notify-keyspace-events", "Kgx"}}))
	const take = `{"op":"add","key":"seat","by":-1,"exists":true}`
	for _, end := range []func(*participant.Call){f.rollback, f.commit} {
		c := f.prepareAndOutlast(func(ttl int) { f.do(fmt.Sprintf("SET seat 5 PX %d", ttl)) }, take)
		events := f.direct.Subscribe(t.Context(), "__keyspace@0__:seat")
		_, err := events.Receive(t.Context()) // the confirmation
		testkit.NoError(t, err)
		end(c)
		f.vote(newBranch(commands(take)), "no") // as for a transaction that has waited for the lock
		for event := ""; event != "expired"; {
			select {
			case m := <-events.Channel():
				event = m.Payload
			case <-time.After(time.Minute):
				t.Fatal("the expiry is not announced")
			}
			if event == "del" {
				t.Fatal("the expiry is announced as del")
			}
		}
		testkit.NoError(t, events.Close())
	}
}

func TestOverdueKeyExpiresWithoutTheRightToPExpire(t *testing.T) {
	t.Parallel()
	f := openOn(t, redistest.Start(t, redistest.Options{ACL: []string{"~*", "+@all", "-pexpire"}}))
	f.commit(f.prepareAndOutlast(func(ttl int) { f.do(fmt.Sprintf("SET seat 5 PX %d", ttl)) }, `{"op":"add","key":"seat","by":-1,"exists":true}`))
	f.expect("EXISTS seat", "0")
}

func TestReservedFieldSurvivesARestart(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	f := openOn(t, server)
	// Before Redis 7.4, only the whole hash can expire. `make test-servers` also runs this test on Valkey.
	expire := "HPEXPIRE coupons %d FIELDS 1 X7"
	if f.do("COMMAND INFO HPEXPIRE") == "[<nil>]" {
		expire = "PEXPIRE coupons %d"
	}
	c := f.prepareAndOutlast(func(ttl int) {
		f.do("HSET coupons X7 5 X8 5; " + fmt.Sprintf(expire, ttl) + "; BGREWRITEAOF") // puts the expiry into the base file
		testkit.Await(t, "the rewrite ends", func() bool { return strings.Contains(f.do("INFO persistence"), "aof_rewrite_in_progress:0") })
	}, `{"op":"add","key":"coupons","field":"X7","by":-1,"exists":true},`+addTo("orders"))
	server.Kill()
	testkit.NoError(t, server.Restart())
	f = openOn(t, server)
	f.expect("HGET coupons X7", "5")
	f.commit(c)
	f.expect("GET orders; HEXISTS coupons X7", "1; 0")
}

func TestAddThatCreatesAKeyDoesNotOverwriteAnotherClient(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, c := range []struct {
		condition string
		outcome   participant.Outcome
		want      string
	}{
		{``, participant.OutcomeCommitted, "8"},
		{`,"max":5`, participant.OutcomeRolledBack, "7"},
		{`,"expect":null`, participant.OutcomeRolledBack, "7"},
	} {
		f.do("DEL quota")
		call := f.prepare(`{"op":"add","key":"quota","by":1,"ttl":60` + c.condition + `}`)
		f.do("SET quota 7")
		f.finish(call, participant.PhaseCommit, c.outcome)
		f.expect("GET quota", c.want)
	}
}
