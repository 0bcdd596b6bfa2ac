package assenttest_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// The guide's examples are in this file, or in the package's own example.
func TestParticipantGuideQuotesTestedCode(t *testing.T) {
	words := func(file string) string {
		return strings.Join(strings.Fields(string(testkit.Value(os.ReadFile(file))(t))), " ")
	}
	page := words("../docs/guides/go-participant.md")
	source := words("participant_guide_test.go") + words("../participant/example_operation_test.go")
	for _, start := range []string{"type Take struct", "type Booking struct", "type Charge struct", "c := assenttest.Start(t)"} {
		_, rest, found := strings.Cut(page, "```go "+start)
		rest, _, _ = strings.Cut(rest, " ```")
		for part := range strings.SplitSeq(start+rest, " … }") {
			if !found || !strings.Contains(source, part) {
				t.Errorf("the guide's example %q is missing, or has untested code: %s", start, part)
			}
		}
	}
}

type Booking struct {
	Room  string `json:"room"`
	Guest string `json:"guest"`
}

func book(ctx context.Context, tx *sql.Tx, b Booking) (id int64, err error) {
	err = tx.QueryRowContext(ctx, `INSERT INTO booking (room, guest) VALUES (?, ?) RETURNING id`, b.Room, b.Guest).Scan(&id)
	return id, err
}

func unbook(ctx context.Context, tx *sql.Tx, _ struct{}, id int64) error {
	_, err := tx.ExecContext(ctx, `DELETE FROM booking WHERE id = ?`, id)
	return err
}

var actions = map[string]participant.Action{"book": participant.Action{}.WithDo(book).WithUndo(unbook)}

type Charge struct {
	Cents int64 `json:"cents"`
}

func charge(ctx context.Context, call participant.ExternalCall, c Charge) (id string, err error) {
	id, err = provider.Charge(ctx, call.Key, c.Cents)
	if errors.Is(err, errCardDeclined) {
		return "", participant.Declined("card_declined", "the card was declined")
	}
	return id, err
}

func refund(ctx context.Context, call participant.ExternalCall, _ struct{}, id string) error {
	return provider.Refund(ctx, call.Key, id)
}

var externalActions = map[string]participant.ExternalAction{"charge": participant.ExternalAction{}.WithDo(charge).WithUndo(refund)}

var (
	provider        = cardProvider{refunds: make(chan string, 1)}
	errCardDeclined = errors.New("402")
)

type cardProvider struct{ refunds chan string }

func (cardProvider) Charge(_ context.Context, _ string, cents int64) (string, error) {
	if cents > 100 {
		return "", errCardDeclined
	}
	return fmt.Sprint("ch_", cents), nil
}

func (p cardProvider) Refund(_ context.Context, _, id string) error {
	p.refunds <- id
	return nil
}

func TestParticipantGuideActionsAreUndone(t *testing.T) {
	const schema = `CREATE TABLE booking (id INTEGER PRIMARY KEY, room TEXT, guest TEXT)`
	c := assenttest.Start(t)
	db := assenttest.SQLite(t, schema) // or assenttest.PostgreSQL(t, dsn, schema)
	c.Serve(participant.Config{Service: "hotel", DB: db, Dialect: participant.SQLite(), Actions: actions, ExternalActions: externalActions})

	_, err := c.Client.Submit(t.Context(), assent.Submission{Completed: true, Operations: []assent.Operation{
		{Service: "hotel", Action: "book", Payload: Booking{"12", "Ada"}},
		{Service: "hotel", Action: "charge", Payload: Charge{30}},
		{Service: "hotel", Action: "charge", Payload: Charge{900}},
	}})
	if aborted, ok := errors.AsType[*assent.AbortedError](err); !ok || aborted.Code != "card_declined" {
		t.Fatalf("got %v, want a declined card", err)
	}
	if id := <-provider.refunds; id != "ch_30" {
		t.Errorf("%s is refunded, want ch_30", id)
	}
	testkit.Await(t, "the booking to be undone", func() bool {
		return errors.Is(db.QueryRow(`SELECT id FROM booking`).Scan(new(int)), sql.ErrNoRows)
	})
}
