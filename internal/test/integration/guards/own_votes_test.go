//go:build servers

package guards

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestMySQLSharedVotes(t *testing.T) {
	my := mysqltest.Start(t, mysqltest.Options{Binlog: true})
	e := &engine{
		kind: "mysql", driver: "mysql", check: localcommit.MySQLCheck, placeholder: "?", dialect: participant.MySQL(), dsn: my.DSN,
		admin: my.Open(t, ""), prepareOwn: prepareOwnXA,
	}
	t.Run("each branch gets its own vote", func(t *testing.T) {
		f := e.newFixture(t)
		want := map[*participant.Call]string{}
		for range 8 {
			prepared := f.ownBranch()
			sibling := *prepared
			sibling.Branch++
			want[prepared], want[&sibling], want[f.branch("write")] = "yes", "no", "no"
		}
		var voting sync.WaitGroup
		for c, vote := range want {
			voting.Go(func() {
				if got, err := ownVote(f, c)(t.Context()); err != nil || got != vote {
					t.Errorf("vote = %q, %v; want %s", got, err, vote)
				}
			})
		}
		voting.Wait()
	})
	t.Run("an open branch gets no vote", func(t *testing.T) {
		f := e.newFixture(t)
		if got, err := ownVote(f, f.openOwnBranch())(t.Context()); err == nil {
			t.Errorf("responded with %s", got)
		}
	})
	t.Run("failing votes spoil no others", e.isolatesVotes)
	t.Run("failing votes spoil no others in a transaction", func(t *testing.T) {
		single := *e
		single.flags = []string{"--no-multi-statements"}
		single.isolatesVotes(t)
	})
	for _, role := range []string{"source", "master"} {
		t.Run("the plugin "+role+" is loaded later", func(t *testing.T) { e.waitsForNewPlugin(t, role) })
	}
}

// waitsForNewPlugin turns semi-synchronous replication on after the agent's connections have voted without it.
func (e *engine) waitsForNewPlugin(t *testing.T, role string) {
	f, plugin := e.newFixture(t), "rpl_semi_sync_"+role
	send := f.repeated(ownVote(f, f.ownBranch()))
	exec(t, e.admin, `INSTALL PLUGIN `+plugin+` SONAME 'semisync_`+role+`.so'`, `SET GLOBAL `+plugin+`_timeout = 3600000`,
		`SET GLOBAL `+plugin+`_enabled = ON`)
	voting, voted := context.WithCancel(t.Context())
	go func() {
		defer voted()
		_, _ = send(t.Context())
	}()
	testkit.Await(t, "the vote waits or responds", func() bool {
		return voting.Err() != nil || value(t, e.admin, `SELECT count(*) FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'`) != "0"
	})
	if voting.Err() != nil {
		t.Error("responded without the replica")
	}
	exec(t, e.admin, `SET GLOBAL `+plugin+`_enabled = OFF`)
	<-voting.Done()
	exec(t, e.admin, `UNINSTALL PLUGIN `+plugin)
	if got := f.response(send); got != "yes" {
		t.Errorf("vote = %s, want yes", got)
	}
}

// openOwnBranch returns a branch whose application holds the outcome row until the test ends.
func (f *fixture) openOwnBranch() *participant.Call {
	c := f.branch("write")
	tx, err := f.agentDB.Begin()
	testkit.NoError(f.t, err)
	f.t.Cleanup(func() { testkit.NoError(f.t, tx.Rollback()) })
	_, err = tx.Exec(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms, session)
		VALUES (?, 1, 'committed', '', 0, FALSE, '', 0, 0, 0, 'own')`, c.Transaction)
	testkit.NoError(f.t, err)
	return c
}

// isolatesVotes votes on prepared branches, along with votes on open branches and votes that a rollback cancels.
func (e *engine) isolatesVotes(t *testing.T) {
	f := e.newFixture(t)
	busy, stop := context.WithCancel(t.Context())
	var voting, failing sync.WaitGroup
	defer voting.Wait()
	defer stop()
	defer failing.Wait()
	for range 4 {
		prepared, open := ownVote(f, f.ownBranch()), ownVote(f, f.openOwnBranch())
		voting.Go(func() {
			for busy.Err() == nil {
				if got, err := prepared(t.Context()); err != nil || got != "yes" {
					t.Errorf("vote = %q, %v; want yes", got, err)
				}
			}
		})
		failing.Go(func() {
			if got, err := open(t.Context()); err == nil {
				t.Errorf("an open branch got the vote %s", got)
			}
			for i := range 40 {
				c := f.branch("write")
				// The vote's work outlives its call, so the rollback cancels it at a different point each time.
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*100*time.Microsecond)
				_, _ = ownVote(f, c)(ctx)
				cancel()
				_, _ = finish(f.agent, c, participant.PhaseRollback)(t.Context())
			}
		})
	}
}
