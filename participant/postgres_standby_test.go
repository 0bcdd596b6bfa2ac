//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// A yes vote or a commit is reported only once the synchronous standby has it, even if the
// wait is canceled. With a driver that reports the cancellation, this holds however often that
// happens.
func TestVotesAndCommitsWaitForSynchronousStandby(t *testing.T) {
	s := &postgres{Cluster: pgtest.Start(t)}
	standby := s.Standby(t)
	if err := s.WaitFor(t.Context(), "standby"); err != nil {
		t.Fatal(err)
	}
	if err := s.SQL(t.Context(), "postgres",
		"CREATE ROLE hasty SUPERUSER LOGIN", "ALTER ROLE hasty SET synchronous_commit = local", "ALTER ROLE hasty SET client_min_messages = error"); err != nil {
		t.Fatal(err)
	}
	admin := openPostgres(t, s.DSN("postgres"))
	type target struct {
		*participant.Participant
		tx      string // prepared already
		listens bool
	}
	targets := map[string]target{}
	for way := range ways {
		dsn := s.database(t)
		targets[way] = target{start(t, openPostgres(t, dsn), several(way)), id(1), false}
		targets[way+", the driver listens"] = target{start(t, listening(t, strings.Replace(s.database(t), "postgres@", "hasty@", 1)), several(way)), id(1), true}
	}
	for _, p := range targets {
		vote(t, p.Participant, prepareCall(p.tx, debit("a")), "yes")
	}
	standby.Kill()
	for name, p := range targets {
		t.Run(name, func(t *testing.T) {
			onePhase := prepareCall(id(3), debit("c"))
			onePhase.OnePhase = true
			prepare := func(c *participant.Call) func(context.Context) (any, error) {
				return func(ctx context.Context) (any, error) { return p.Prepare(ctx, of(c)) }
			}
			for what, call := range map[string]func(context.Context) (any, error){
				"prepare": prepare(prepareCall(id(2), debit("b"))), "one-phase prepare": prepare(onePhase),
				"commit": func(ctx context.Context) (any, error) {
					return p.Finish(ctx, of(finishCall(p.tx, participant.PhaseCommit)))
				},
			} {
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				told := make(chan error, 1)
				go func() {
					answer, err := call(ctx)
					if err == nil {
						err = fmt.Errorf("response = %+v", answer)
					} else {
						err = nil
					}
					told <- err
				}()
				canceled := 0
				for waits := true; waits; {
					select {
					case err := <-told:
						if err != nil {
							t.Errorf("%s: %v", what, err)
						}
						waits = false
					default:
						n := one(t, admin, `SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`)
						switch {
						case n > 0 && (canceled == 0 || p.listens):
							canceled += one(t, admin, `SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`)
						case n > 0 && one(t, admin, `SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%FOR KEY SHARE%'`) > 0:
							cancel() // the call is waiting again, so give up
						}
						time.Sleep(time.Millisecond)
					}
				}
				if canceled == 0 {
					t.Errorf("%s did not wait", what)
				}
				cancel()
				// End abandoned waits, so that they are not mistaken for the next call's.
				for one(t, admin, `SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`) > 0 {
					time.Sleep(time.Millisecond)
				}
			}
		})
	}
	if err := standby.Restart(); err != nil {
		t.Fatal(err)
	}
	for _, p := range targets {
		finish(t, p.Participant, p.tx, participant.PhaseCommit, participant.OutcomeCommitted)
	}
}

// listening returns a pool that closes a session when the server warns of a canceled wait, as
// documented on participant.PostgreSQL.
func listening(t *testing.T, dsn string) *sql.DB {
	t.Helper()
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	config.OnNotice = func(c *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == "SyncRepWaitForLSN" {
			c.Close(ended)
		}
	}
	db := stdlib.OpenDB(*config)
	t.Cleanup(func() { db.Close() })
	return db
}

// After a failover, the participant continues on the new primary if its driver looks for one.
// Otherwise it names the missing setting, and never returns a standby's possibly stale state.
func TestFailoverUsesTheNewPrimaryAndNeverAStandby(t *testing.T) {
	before := &postgres{Cluster: pgtest.Start(t, "synchronous_commit = remote_apply")}
	after := before.Standby(t)
	if err := before.WaitFor(t.Context(), "standby"); err != nil {
		t.Fatal(err)
	}
	type target struct {
		finds, blind *participant.Participant
		tx           string // prepared already
	}
	targets := map[string]target{}
	for way := range ways {
		dsn := strings.Replace(before.database(t), fmt.Sprintf("127.0.0.1:%d/", before.Port), fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d/", before.Port, after.Port), 1)
		p := target{start(t, openPostgres(t, dsn+"&target_session_attrs=read-write"), several(way)), start(t, openPostgres(t, dsn), several(way)), id(1)}
		vote(t, p.finds, prepareCall(p.tx, debit("a")), "yes")
		targets[way] = p
	}
	before.Shutdown()
	if err := after.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := before.Follow(after); err != nil {
		t.Fatal(err)
	}
	if err := before.Restart(); err != nil {
		t.Fatal(err)
	}
	for way, p := range targets {
		t.Run(way, func(t *testing.T) {
			for what, call := range map[string]func() (any, error){
				"prepare": func() (any, error) { return p.blind.Prepare(t.Context(), of(prepareCall(id(2), debit("b")))) },
				"commit": func() (any, error) {
					return p.blind.Finish(t.Context(), of(finishCall(p.tx, participant.PhaseCommit)))
				},
				"status": func() (any, error) {
					return p.blind.Status(t.Context(), of(finishCall(p.tx, participant.PhaseStatus)))
				},
				"in doubt": func() (any, error) { return p.blind.InDoubt(t.Context(), "", 0, 10) },
			} {
				for end := time.Now().Add(deadline); ; time.Sleep(time.Millisecond) { // dead connections fail once each
					answer, err := call()
					if err == nil {
						t.Errorf("%s at a standby: %+v", what, answer)
						break
					}
					if strings.Contains(err.Error(), "target_session_attrs") {
						break
					}
					if time.Now().After(end) {
						t.Errorf("%s at a standby: %v", what, err)
						break
					}
				}
			}
			testkit.Eventually(t, func() error {
				o, err := p.finds.Finish(t.Context(), of(finishCall(p.tx, participant.PhaseCommit)))
				if err == nil && o != participant.OutcomeCommitted {
					t.Fatalf("commit: %s", o)
				}
				return err
			})
			vote(t, p.finds, prepareCall(id(2), debit("b")), "yes")
		})
	}
}
