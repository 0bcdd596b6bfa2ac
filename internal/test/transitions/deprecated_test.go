//go:build integration

//nolint:staticcheck // these tests keep the deprecated functions working
package transitions

import (
	"context"
	"database/sql"
	"encoding/json"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// shortcuts is an agent on the exports of earlier versions. A call that try does not handle goes to the participant.
type shortcuts struct {
	*participant.Participant
	db      *sql.DB
	convert func(*participant.Call) *participant.Call
	try     func(context.Context, *participant.Call) bool
	handled map[participant.Phase]int
}

func (s *shortcuts) Prepare(ctx context.Context, c *participant.Call) (participant.Vote, error) {
	c = s.convert(c)
	if string(c.Operations[0]) == `"yes"` && !c.OnePhase && s.try(ctx, c) {
		s.handled[c.Phase]++
		return participant.Vote{Vote: "yes"}, nil
	}
	return s.Participant.Prepare(ctx, c)
}

func (s *shortcuts) Finish(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
	if c.Phase == participant.PhaseCommit && s.try(ctx, c) {
		s.handled[c.Phase]++
		return participant.OutcomeCommitted, nil
	}
	return s.Participant.Finish(ctx, c)
}

// transact runs the statements between begin and end. It rolls back unless each affects one row.
func (s *shortcuts) transact(t *testing.T, begin, end string, statements ...participant.Statement) bool {
	conn, err := s.db.Conn(t.Context())
	testkit.NoError(t, err)
	defer conn.Close()
	_, err = conn.ExecContext(t.Context(), begin)
	testkit.NoError(t, err)
	testkit.NoError(t, conn.Raw(func(raw any) error {
		for _, st := range statements {
			tag, err := raw.(*stdlib.Conn).Conn().PgConn().ExecParams(t.Context(), st.SQL, st.Params, nil, nil, nil).Close()
			if err != nil || tag.RowsAffected() != 1 {
				end = "ROLLBACK"
			}
		}
		return nil
	}))
	_, err = conn.ExecContext(t.Context(), end)
	testkit.NoError(t, err)
	return end != "ROLLBACK"
}

func (s *shortcuts) run(t *testing.T, reservations *participant.Reservations) {
	var target Target
	s.Participant, target = startSDK(t, participant.Config{DB: s.db, Dialect: participant.PostgreSQLPrepared(), Preparer: service(add), Reservations: reservations})
	s.handled = map[participant.Phase]int{}
	target.Handler = participant.NewHandler(Service, s, participant.Limits{}, quiet)
	target.Hidden, target.Action, target.ReadOnly = reservations == nil, "", ""
	Run(t, target)
	if len(s.handled) != 2 {
		t.Errorf("the shortcuts handled %v, want prepares and commits", s.handled)
	}
}

func runScripts(t *testing.T, db *sql.DB) {
	s := &shortcuts{db: db, convert: func(c *participant.Call) *participant.Call { return c }}
	s.try = func(ctx context.Context, c *participant.Call) bool {
		if c.Phase == participant.PhaseCommit {
			statement, ok := s.CommitScript(c)
			if ok {
				_, err := db.ExecContext(ctx, statement)
				testkit.NoError(t, err)
			}
			return ok
		}
		script, ok := s.Script(c)
		guard, probe, params := script.Guard(0)
		guarded := participant.Statement{SQL: "WITH " + probe + " " + add + " WHERE " + guard, Params: params}
		if !ok || !s.transact(t, script.Begin, script.End, script.Insert, guarded, script.Settle) {
			return false
		}
		s.Prepared(c)
		return true
	}
	s.run(t, nil)
}

func runGroups(t *testing.T, db *sql.DB) {
	statements := map[participant.Phase]string{participant.PhasePrepare: reserve, participant.PhaseCommit: confirm, participant.PhaseRollback: cancel}
	s := &shortcuts{db: db}
	s.convert = func(c *participant.Call) *participant.Call {
		statement := reserve
		if c.OnePhase {
			statement = add
		}
		return c.AsReservation(json.RawMessage(`1`), func(ctx context.Context, tx *sql.Tx) ([]json.RawMessage, error) {
			return nil, work(ctx, tx, statement, c.Operations[0])
		})
	}
	s.try = func(ctx context.Context, c *participant.Call) bool {
		if !s.CanGroup(ctx, c) {
			return false
		}
		group := s.NewGroupScript()
		all := append(group.Rows([]participant.GroupCall{{Call: c}}), participant.Statement{SQL: statements[c.Phase]})
		if c.Phase == participant.PhasePrepare {
			group.Accept(c, c.Operations)
		}
		return s.transact(t, "BEGIN", "COMMIT", append(all, group.Closing()...)...)
	}
	s.run(t, &participant.Reservations{End: func(ctx context.Context, tx *sql.Tx, phase participant.Phase, _ json.RawMessage) error {
		return work(ctx, tx, statements[phase], nil)
	}})
}
