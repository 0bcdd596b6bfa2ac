package participant_test

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/assent-tx/assent/participant"
)

func vote(t *testing.T, p *participant.Participant, c *participant.Call, want string) participant.Vote {
	t.Helper()
	v, err := p.Prepare(t.Context(), of(c))
	if err != nil || v.Vote != want {
		t.Fatalf("voted %+v, %v; want %s", v, err, want)
	}
	return v
}

func finish(t *testing.T, p *participant.Participant, id string, phase participant.Phase, want participant.Outcome) {
	t.Helper()
	if o, err := p.Finish(t.Context(), of(finishCall(id, phase))); err != nil || o != want {
		t.Fatalf("%s: %s, %v; want %s", phase, o, err, want)
	}
}

func status(t *testing.T, p *participant.Participant, id string, want participant.Outcome) {
	t.Helper()
	if o, err := p.Status(t.Context(), of(finishCall(id, participant.PhaseStatus))); err != nil || o != want {
		t.Fatalf("status: %s, %v; want %s", o, err, want)
	}
}

func one(t *testing.T, db *sql.DB, query string, args ...any) (n int) {
	t.Helper()
	if err := db.QueryRow(query, args...).Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}

func debit(account string) string { return fmt.Sprintf(`{"account":%q,"amount":-1}`, account) }
