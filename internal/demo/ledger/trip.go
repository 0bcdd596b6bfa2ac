package ledger

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/assent-tx/assent/participant"
)

// Hotel turns some transfers into trips. It has a compensatable action that books a room, and an
// after-commit action that mails the guest.
type Hotel struct {
	service

	mu        sync.Mutex
	transfers int
	trips     map[string]bool // by transaction; true if the hotel was full
}

// The tables have no unique keys, so that the audit can detect duplicate executions.
const hotelSchema = `
CREATE TABLE IF NOT EXISTS booking (txn TEXT NOT NULL, night INTEGER NOT NULL, undone INTEGER NOT NULL DEFAULT 0);
CREATE INDEX IF NOT EXISTS booking_night ON booking (night);
CREATE TABLE IF NOT EXISTS mail    (txn TEXT NOT NULL);
`

const (
	transfersPerTrip = 4
	tripsPerNight    = 8
	rooms            = 6
)

// OpenHotel opens or creates dir/name.db.
func OpenHotel(dir, name string) (*Hotel, error) {
	db, err := openSQLite(dir, name)
	if err != nil {
		return nil, err
	}
	h := &Hotel{service: service{name: name, db: db}, trips: map[string]bool{}}
	if _, err = db.Exec(hotelSchema); err == nil {
		h.part, err = participant.New(context.Background(), participant.Config{
			Service: name, DB: db, Dialect: participant.SQLite(), Logger: slog.New(slog.DiscardHandler),
			Actions: map[string]participant.Action{
				"book": participant.Action{}.WithDo(h.book).WithUndo(cancelBooking), "mail": participant.Action{}.WithDo(mailGuest),
			},
		})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create %s: %w", name, err), db.Close())
	}
	return h, nil
}

func (h *Hotel) book(ctx context.Context, tx *sql.Tx, night int) (booking int64, err error) {
	txn, _ := participant.TransactionFromContext(ctx)
	err = tx.QueryRowContext(ctx, `INSERT INTO booking (txn, night) SELECT ?1, ?2
		WHERE (SELECT COUNT(*) FROM booking WHERE night = ?2 AND undone = 0) < ?3 RETURNING rowid`, txn, night, rooms).Scan(&booking)
	if errors.Is(err, sql.ErrNoRows) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.trips[txn] = true
		return 0, participant.No("the hotel is full")
	}
	return booking, err
}

func cancelBooking(ctx context.Context, tx *sql.Tx, _ int, booking int64) error {
	_, err := tx.ExecContext(ctx, `UPDATE booking SET undone = undone + 1 WHERE rowid = ?`, booking)
	return err
}

func mailGuest(ctx context.Context, tx *sql.Tx, _ string) (any, error) {
	txn, _ := participant.TransactionFromContext(ctx)
	_, err := tx.ExecContext(ctx, `INSERT INTO mail (txn) VALUES (?)`, txn)
	return nil, err
}

// Join makes every fourth transfer of the load pay for a trip. Half of the trips book the room after the
// money is reserved. The others book first, so the booking is compensated if the funds are insufficient.
func (h *Hotel) Join(l *Load) {
	l.Operations = func(id string) []any {
		h.mu.Lock()
		defer h.mu.Unlock()
		debit, credit := l.sides(id)
		h.transfers++
		if h.transfers%transfersPerTrip != 0 {
			return []any{debit, credit}
		}
		trip := len(h.trips)
		h.trips[id] = false
		book := map[string]any{"service": h.name, "action": "book", "name": "room", "payload": trip / tripsPerNight}
		mail := map[string]any{"service": h.name, "action": "mail", "payload": "your room is booked"}
		if trip%2 == 0 {
			debit["after"] = []string{"room"}
		}
		return []any{book, debit, credit, mail}
	}
}

// Trips counts the trips by outcome.
type Trips struct{ All, Paid, Full, Undone, Mails int }

// Audit checks the hotel against a ledger: a paid trip must have one room and one mail, and any other
// transaction neither. It must run when no transaction is open. Mails may still be in the outbox then, so
// Audit waits for missing ones until ctx is done.
func (h *Hotel) Audit(ctx context.Context, book *Ledger) (Trips, []Finding, error) {
	for {
		trips, found, err := h.audit(context.WithoutCancel(ctx), book)
		if err != nil || trips.Mails >= trips.Paid {
			return trips, found, err
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return trips, found, nil
		}
	}
}

func (h *Hotel) audit(ctx context.Context, book *Ledger) (trips Trips, found []Finding, err error) {
	entries := map[string]map[string]int{}
	if err := book.entries(ctx, entries); err != nil {
		return trips, nil, err
	}
	paid := map[string]int{}
	h.mu.Lock()
	for txn, full := range h.trips {
		if entries[txn] != nil {
			paid[txn] = 1
		} else if full {
			trips.Full++
		}
	}
	trips.All, trips.Paid = len(h.trips), len(paid)
	h.mu.Unlock()

	rows, err := h.db.QueryContext(ctx, `SELECT txn, SUM(booked), SUM(undone), SUM(mailed)
		FROM (SELECT txn, 1 AS booked, undone, 0 AS mailed FROM booking UNION ALL SELECT txn, 0, 0, 1 FROM mail) GROUP BY txn`)
	if err != nil {
		return trips, nil, fmt.Errorf("audit %s: %w", h.name, err)
	}
	defer rows.Close()
	for rows.Next() {
		var txn string
		var booked, undone, mailed int
		if err := rows.Scan(&txn, &booked, &undone, &mailed); err != nil {
			return trips, nil, fmt.Errorf("audit %s: %w", h.name, err)
		}
		if booked > 1 || booked-undone != paid[txn] || mailed != paid[txn] {
			found = append(found, Finding(fmt.Sprintf("trip %s has %d payments, %d bookings, %d undos and %d emails",
				txn, paid[txn], booked, undone, mailed)))
		}
		trips.Undone += undone
		trips.Mails += mailed
		delete(paid, txn)
	}
	for txn := range paid {
		found = append(found, Finding(fmt.Sprintf("trip %s is paid, but the hotel has no record of it", txn)))
	}
	return trips, found, rows.Err()
}
