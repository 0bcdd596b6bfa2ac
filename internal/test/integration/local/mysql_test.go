//go:build integration

package local

import (
	"context"
	"database/sql"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// session begins a transaction with the given statements, as drivers do in their different ways.
func (s *system) session(t *testing.T, start string) assent.LocalTx {
	conn, err := s.open(t, "app", "shop").Conn(t.Context())
	testkit.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	exec := func(ctx context.Context, statement string) error {
		_, err := conn.ExecContext(ctx, statement)
		return err
	}
	for statement := range strings.SplitSeq(start, ";") {
		testkit.NoError(t, exec(t.Context(), statement))
	}
	return assent.LocalTx{
		Service: "shop-db", Exec: exec,
		Commit:   func(ctx context.Context) error { return exec(ctx, "COMMIT") },
		Rollback: func(ctx context.Context) error { return exec(ctx, "ROLLBACK") },
	}
}

// loseDeadlock inserts an order, and then makes its transaction the victim of a deadlock.
func (s *system) loseDeadlock(t *testing.T, local assent.LocalTx, order string) {
	ctx := t.Context()
	testkit.NoError(t, local.Exec(ctx, insertOrder(order)))
	rival, held := begin(t, s.db, sql.LevelDefault)
	for range 20 { // the smaller transaction is the victim
		_, err := rival.ExecContext(ctx, insertOrder(assent.NewID()))
		testkit.NoError(t, err)
	}
	inserted := make(chan error, 1)
	go func() {
		_, err := rival.ExecContext(ctx, insertOrder(order))
		inserted <- err
	}()
	wantError(t, local.Exec(ctx, insertOrder(held)), "Deadlock")
	testkit.NoError(t, <-inserted)
	testkit.NoError(t, rival.Rollback())
}

const beginWithSavepoint = "SET autocommit = 0; SAVEPOINT assent_begun"

func (s *system) ignoredDeadlock(t *testing.T) {
	for _, start := range []string{"BEGIN", "SET autocommit = 0", "SET autocommit = 0; BEGIN", beginWithSavepoint} {
		t.Run(start, func(t *testing.T) {
			local, order := s.session(t, start), assent.NewID()
			s.loseDeadlock(t, local, order)
			testkit.NoError(t, local.Exec(t.Context(), insertOrder(assent.NewID()))) // a later write must not hide the loss
			_, err := s.Client.Commit(t.Context(), local, payment(order))
			wantError(t, err, "AS011")
			s.want(t, order, 0, 0)
		})
	}
}

func (s *system) ignoredDeadlockInWork(t *testing.T) {
	for _, start := range []string{"BEGIN", "SET autocommit = 0"} {
		order := assent.NewID()
		_, err := s.Client.ReserveFirst(t.Context(), payment(order), patient(assent.LocalWork{
			Service: "shop-db",
			Begin: func(context.Context) (assent.LocalTx, error) {
				local := s.session(t, start)
				local.BeforeCommit = func(ctx context.Context, _ *assent.Transaction) error {
					s.loseDeadlock(t, local, order)
					return local.Exec(ctx, insertOrder(assent.NewID()))
				}
				return local, nil
			},
		}))
		wantError(t, err, "ignores a deadlock")
		s.want(t, order, 0, 0)
	}
}

func (s *system) repeatedCommit(t *testing.T) {
	local, order := s.session(t, beginWithSavepoint), assent.NewID()
	testkit.NoError(t, local.Exec(t.Context(), insertOrder(order)))
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	testkit.NoError(t, err)
	_, err = s.Client.Commit(t.Context(), local, payment(order))
	wantError(t, err, "SAVEPOINT assent_begun")
	s.want(t, order, 1, 1)
}

func (s *system) missingPrivilege(t *testing.T) {
	s.sql(t, "checks", `CREATE USER limited`, `GRANT EXECUTE ON checks.* TO limited`)
	for table := range strings.FieldsSeq(s.sql(t, "checks", `SHOW TABLES`)) {
		s.sql(t, "checks", `GRANT SELECT, INSERT, UPDATE, DELETE ON `+table+` TO limited`)
	}
	limited := *s.server
	limited.admin = "limited"
	decides := func() bool {
		a := limited.openAgent(t, "checks", "checks")
		defer a.Close()
		return len(participant.RegistrationFor(a.Resource(), "").Actions) > 0
	}
	for _, privilege := range []string{"SELECT", "INSERT", "UPDATE", "DELETE"} {
		s.sql(t, "checks", `REVOKE `+privilege+` ON assent_v1_decision FROM limited`)
		if decides() {
			t.Errorf("the agent offers its check without %s", privilege)
		}
		s.sql(t, "checks", `GRANT `+privilege+` ON assent_v1_decision TO limited`)
	}
	if !decides() {
		t.Error("the agent offers no check, although it has all privileges")
	}
}
