//go:build integration

package local

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

const (
	token              = "00000002-0000000000000001"
	tokenBeforeRestore = "00000001-0000000000000001"
	cluster            = "0123456789abcdef0123456789abcdef"
)

// checks calls an agent in the coordinator's place. Its service and its database have the same name.
type checks struct {
	*server
	name, identity string
	db             *sql.DB
	agent          participant.Resource
	sweep          func(context.Context) error
}

func newChecks(t *testing.T, on *server, name string) *checks {
	a := on.openAgent(t, name, name)
	t.Cleanup(a.Close)
	identity := participant.RegistrationFor(a.Resource(), "").Identity
	return &checks{server: on, name: name, identity: identity, db: on.open(t, on.admin, name), agent: a.Resource(), sweep: a.Sweep}
}

func (c *checks) call(ctx context.Context, id, forgottenBelow, verifiedRun string) (localcommit.Result, error) {
	result, err := participant.ActionsOf(c.agent).Do(ctx, &participant.Call{
		Phase: participant.PhaseDo, Action: c.action, Cluster: cluster, Service: c.name,
		Transaction: id, Branch: 2, Token: token, Term: 1, Shards: 2,
		ForgottenBelow: forgottenBelow, Operations: []json.RawMessage{localcommit.Request{VerifiedRun: verifiedRun}.Encode()},
	})
	return localcommit.Result(result), err
}

func (c *checks) want(t *testing.T, id string, want localcommit.Result) {
	t.Helper()
	if got, err := c.call(t.Context(), id, "", ""); err != nil || got != want {
		t.Errorf("check = %s, %v; want %s", got, err, want)
	}
}

func (c *checks) mark(t *testing.T, tx *sql.Tx, id string) error {
	_, err := tx.ExecContext(t.Context(), localcommit.Mark(c.action, id, c.identity, localcommit.Scope(c.name, token)))
	return err
}

// commit is a careless application, which commits even if its mark fails. It reports whether its order exists.
func (c *checks) commit(t *testing.T, id string) bool {
	t.Helper()
	tx, order := begin(t, c.db, sql.LevelDefault)
	err := errors.Join(c.mark(t, tx, id), tx.Commit())
	var exists bool
	testkit.NoError(t, c.db.QueryRowContext(t.Context(), `SELECT count(*) > 0 FROM orders WHERE id = '`+order+`'`).Scan(&exists))
	if exists != (err == nil) {
		t.Errorf("the order exists: %t, but the error is %v", exists, err)
	}
	return exists
}

var resultOf = map[bool]localcommit.Result{true: localcommit.Committed, false: localcommit.RolledBack}

func (c *checks) transitions(t *testing.T) {
	const steps = 3
	for sequence := range 1 << steps {
		id, row := assent.NewID(), outcome.Row{}
		for i := range steps {
			kind := []outcome.Kind{outcome.LocalMark, outcome.Check}[sequence>>i&1]
			step, err := outcome.Next(row, outcome.Call{Kind: kind})
			testkit.NoError(t, err)
			yes := step.Response.Value == outcome.Yes
			if kind == outcome.Check {
				c.want(t, id, resultOf[yes])
			} else if c.commit(t, id) != yes {
				t.Errorf("a mark in the state %q: want success = %t", row.State, yes)
			}
			row = step.Row
		}
	}
}

func (c *checks) openTransaction(t *testing.T) {
	for want, end := range map[localcommit.Result]func(*sql.Tx) error{localcommit.Committed: (*sql.Tx).Commit, localcommit.RolledBack: (*sql.Tx).Rollback} {
		tx, id := begin(t, c.db, sql.LevelDefault)
		testkit.NoError(t, c.mark(t, tx, id))
		c.want(t, id, localcommit.Open)
		c.want(t, assent.NewID(), localcommit.RolledBack) // its neighbor is not locked
		testkit.NoError(t, end(tx))
		c.want(t, id, want)
	}
}

func (c *checks) lateMark(t *testing.T) {
	for _, level := range []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
		tx, id := begin(t, c.db, level)
		testkit.NoError(t, tx.QueryRowContext(t.Context(), `SELECT count(*) FROM orders`).Scan(new(int))) // takes the snapshot
		c.want(t, id, localcommit.RolledBack)
		if c.mark(t, tx, id) == nil {
			t.Errorf("%v: the mark succeeded", level)
		}
		_ = tx.Commit()
		c.want(t, id, localcommit.RolledBack)
	}
}

func (c *checks) secondMark(t *testing.T) {
	tx, id := begin(t, c.db, sql.LevelDefault)
	testkit.NoError(t, c.mark(t, tx, id))
	wantError(t, c.mark(t, tx, id), "has already run")
	_ = tx.Commit()
	c.want(t, id, localcommit.RolledBack)
}

func (c *checks) races(t *testing.T) {
	for i := range 30 {
		id, found := assent.NewID(), make(chan localcommit.Result)
		time.AfterFunc(time.Duration(i)*50*time.Microsecond, func() {
			result, err := c.call(t.Context(), id, "", "")
			if err != nil {
				t.Error(err)
			}
			found <- result
		})
		want := resultOf[c.commit(t, id)]
		if got := <-found; got != want && got != localcommit.Open {
			t.Errorf("check = %s, want %s", got, want)
		}
		c.want(t, id, want)
	}
}

// The rows exist before the standby is required, as if their own waits had been canceled.
func (c *checks) standby(t *testing.T) {
	yes, no := assent.NewID(), assent.NewID()
	c.commit(t, yes)
	c.want(t, no, localcommit.RolledBack)
	for _, id := range []string{yes, no} {
		c.sql(t, c.adminDatabase, c.requireStandby...)
		done := make(chan error, 1)
		done <- nil
		testkit.Await(t, "a check waits", func() bool {
			select {
			case err := <-done: // the setting takes a moment to reach every session
				testkit.NoError(t, err)
				go func() {
					_, err := c.call(t.Context(), id, "", "")
					done <- err
				}()
			default:
			}
			return c.sql(t, c.adminDatabase, c.countWaiting) != "0"
		})
		c.sql(t, c.adminDatabase, c.dropStandby...)
		testkit.NoError(t, <-done)
	}
}

func (c *checks) deletion(t *testing.T) {
	old := func(shard, n string) string { return "01000000-0000-700" + shard + "-8000-00000000000" + n }
	yes, no, open, beforeRestore, otherService, otherShard := old("0", "1"), old("0", "2"), old("0", "3"), old("0", "4"), old("0", "5"), old("1", "6")
	const below = "01000000-0001-7000-8000-000000000000"
	for _, id := range []string{yes, otherShard, below} {
		c.commit(t, id)
	}
	c.want(t, no, localcommit.RolledBack)
	for id, scope := range map[string]string{beforeRestore: localcommit.Scope(c.name, tokenBeforeRestore), otherService: localcommit.Scope("other", token)} {
		c.sql(t, c.name, "BEGIN", insertOrder(id), localcommit.Mark(c.action, id, c.identity, scope), "COMMIT")
	}
	tx, _ := begin(t, c.db, sql.LevelDefault)
	testkit.NoError(t, c.mark(t, tx, open))
	read := func() evidence.Report {
		report, err := evidence.Of(c.agent)(t.Context(), c.identity, evidence.Request{Branches: []evidence.Branch{{Transaction: yes, Branch: evidence.LocalCommit}}})
		testkit.NoError(t, err)
		return report
	}

	_, err := c.call(t.Context(), below, below, "another run")
	testkit.NoError(t, err)
	for range 30 {
		if report := read(); report.Outcomes[0] != outcome.Committed || len(report.Watermarks) > 0 {
			t.Fatalf("an unverified server has deleted its evidence: %+v", report)
		}
	}

	_, err = c.call(t.Context(), below, below, read().Run)
	testkit.NoError(t, err)
	testkit.Await(t, "the row is deleted", func() bool { return read().Outcomes[0] == outcome.Unknown })
	if got := read().Watermarks; !slices.Contains(got, evidence.Watermark{Shards: 2, Below: below}) {
		t.Errorf("watermarks = %v, so the deleted row looks lost", got)
	}
	c.want(t, yes, localcommit.Forgotten)
	c.want(t, beforeRestore, localcommit.Committed)
	testkit.NoError(t, tx.Rollback())
	left := strings.Fields(c.sql(t, c.name, `SELECT txn FROM `+c.table+` WHERE txn <= '`+below+`' ORDER BY txn`))
	if want := []string{no, beforeRestore, otherService, otherShard, below}; !slices.Equal(left, want) {
		t.Errorf("rows = %v, want %v", left, want)
	}

	if c.commit(t, yes) {
		t.Error("a mark succeeded again after its row was deleted")
	}
	if !c.commit(t, old("1", "7")) {
		t.Error("the watermark stopped a mark of another shard")
	}
	c.sql(t, c.name, "BEGIN", insertOrder(open), localcommit.Mark(c.action, open, c.identity, localcommit.Scope("other", token)), "COMMIT")
}

func (c *checks) readOnlyServer(t *testing.T) {
	id := assent.NewID()
	c.commit(t, id)
	c.sql(t, c.adminDatabase, c.readOnly...)
	defer c.sql(t, c.adminDatabase, c.readWrite...)
	testkit.Await(t, "checks fail", func() bool {
		_, withRow := c.call(t.Context(), id, "", "")
		_, withoutRow := c.call(t.Context(), assent.NewID(), "", "")
		return withRow != nil && withoutRow != nil
	})
}
