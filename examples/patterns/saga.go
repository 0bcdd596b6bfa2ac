package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

// saga books a flight and then a room. The second trip finds the hotel full, so its flight is cancelled.
func saga(ctx context.Context, s *env) error {
	airline, err := s.start(ctx, bookings, participant.Config{Service: "example-airline", Actions: booking(100)})
	if err != nil {
		return err
	}
	hotel, err := s.start(ctx, bookings, participant.Config{Service: "example-hotel", Actions: booking(1)})
	if err != nil {
		return err
	}
	for trip := 1; trip <= 2; trip++ {
		_, err := s.client.Submit(ctx, assent.Submission{Completed: true, Operations: []assent.Operation{
			{Service: "example-airline", Action: "book", Payload: trip},
			{Service: "example-hotel", Action: "book", Payload: trip},
		}})
		if err := s.report(fmt.Sprint("trip ", trip), err); err != nil {
			return err
		}
	}
	const all = `SELECT group_concat('trip ' || trip || ' ' || state, ', ' ORDER BY id) FROM booking`
	return errors.Join(s.show(ctx, "airline", airline, all), s.show(ctx, "hotel", hotel, all))
}

const bookings = `CREATE TABLE booking (id INTEGER PRIMARY KEY, trip INTEGER, state TEXT)`

// booking returns the actions of a service with the given capacity. Do returns the booking's ID, which Undo
// (the compensation) uses to cancel it.
func booking(places int) map[string]participant.Action {
	book := func(ctx context.Context, tx *sql.Tx, trip int) (id int, err error) {
		var taken int
		if err := tx.QueryRowContext(ctx, `SELECT count(*) FROM booking WHERE state = 'booked'`).Scan(&taken); err != nil {
			return 0, err
		}
		if taken >= places {
			return 0, participant.No("fully booked")
		}
		err = tx.QueryRowContext(ctx, `INSERT INTO booking (trip, state) VALUES (?, 'booked') RETURNING id`, trip).Scan(&id)
		return id, err
	}
	cancel := func(ctx context.Context, tx *sql.Tx, _, id int) error {
		_, err := tx.ExecContext(ctx, `UPDATE booking SET state = 'cancelled' WHERE id = ?`, id)
		return err
	}
	return map[string]participant.Action{"book": participant.Action{}.WithDo(book).WithUndo(cancel)}
}
