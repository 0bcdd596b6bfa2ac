package participant_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// Exactly one of two things happens: the client commits its marked transaction, or the check
// is refused.
func marked(t *testing.T, in *hotel) {
	ctx := t.Context()
	db := in.open(t)
	p := in.start(t, db, in.rooms())
	h := p.Handler()
	now := time.Now().UnixMilli()
	sell := func(transaction string, commit bool) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tx.Rollback() }()
		if err := p.Mark(ctx, tx, transaction); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `INSERT INTO booking (guest) VALUES ('x')`); err != nil {
			t.Fatal(err)
		}
		if !commit {
			return nil
		}
		return tx.Commit()
	}
	done, failed := id(now), id(now)
	if err := sell(done, true); err != nil {
		t.Fatal(err)
	}
	act(t, h, done, "sold/do", `null`, 200)
	if err := sell(failed, false); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got := act(t, h, failed, "sold/do", `null`, 422); !strings.Contains(got, `"refused":true`) {
			t.Errorf("a stored refusal: %s", got)
		}
		if err := sell(failed, true); !errors.Is(err, participant.ErrEnded) {
			t.Errorf("a transaction that has ended was marked: %v", err)
		}
	}
	bookings(t, db, 1)
	// A long-delayed client cannot commit even after the stored refusal has been deleted.
	act(t, h, id(now+9), "sold/do", `null`, 422, "Assent-Shard", "0", "Assent-Shards", "1", "Assent-Forgotten-Below", floorID(now+5))
	testkit.Await(t, "the rows of forgotten transactions are deleted", func() bool {
		return one(t, db, `SELECT count(*) FROM assent_action`) == 1
	})
	if err := sell(failed, true); !errors.Is(err, participant.ErrEnded) {
		t.Errorf("a forgotten transaction was marked: %v", err)
	}
	if err := p.Mark(ctx, nil, "x"); err == nil {
		t.Error("Mark accepted an invalid transaction id")
	}
	bookings(t, db, 1)
}

// A check that arrives during the client's local transaction waits for its outcome.
func markedMeanwhile(t *testing.T, in *hotel) {
	ctx := t.Context()
	client := in.open(t)
	p := in.start(t, client, in.rooms())
	h := in.start(t, in.open(t), in.rooms()).Handler()
	for _, commit := range []bool{true, false} {
		transaction := id(time.Now().UnixMilli())
		tx, err := client.BeginTx(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Mark(ctx, tx, transaction); err != nil {
			t.Fatal(err)
		}
		answered := make(chan int, 1)
		go func() {
			for {
				if w := ask(h, transaction, "sold/do", `null`); w.Code != 503 {
					answered <- w.Code
					return
				}
			}
		}()
		end, want := tx.Rollback, 422
		if commit {
			end, want = tx.Commit, 200
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		if got := <-answered; got != want {
			t.Errorf("the check returned status %d, want %d", got, want)
		}
	}
}
