// Command hotel is a service with actions. The compatibility tests build it against the SDK of
// each release and against the current one, and run the builds in turn on one database:
//
//	hotel DATABASE ADDRESS full|vacant
//
// A full hotel refuses the action "suite". Bookings have no key, so a duplicate is visible.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"

	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/participant"
)

func main() {
	fmt.Fprintln(os.Stderr, run(context.Background(), os.Args[1], os.Args[2], os.Args[3] == "full"))
	os.Exit(1)
}

func run(ctx context.Context, file, address string, full bool) error {
	db, err := sql.Open("sqlite", "file:"+file+
		"?_pragma=busy_timeout(30000)&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_txlock=immediate")
	if err != nil {
		return err
	}
	if _, err := db.ExecContext(ctx, "CREATE TABLE IF NOT EXISTS effect (trip TEXT, what TEXT)"); err != nil {
		return err
	}
	suite := func(ctx context.Context, tx *sql.Tx, trip json.RawMessage) (json.RawMessage, error) {
		if full {
			return nil, participant.No("no suite is free")
		}
		return book(ctx, tx, trip)
	}
	p, err := participant.New(ctx, participant.Config{
		Service: "hotel", DB: db, Dialect: participant.SQLite(),
		Actions: map[string]participant.Action{
			"book":   {Do: book, Undo: cancel},
			"suite":  {Do: suite, Undo: cancel},
			"marked": participant.Marked(),
		},
	})
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/", p.Handler())
	mux.HandleFunc("GET /registration", func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(p.Registration(r.FormValue("base")))
	})
	mux.HandleFunc("POST /mark/{id}", func(w http.ResponseWriter, r *http.Request) {
		tx, err := db.BeginTx(r.Context(), nil)
		if err == nil {
			defer func() { _ = tx.Rollback() }()
			if err = p.Mark(r.Context(), tx, r.PathValue("id")); err == nil {
				err = tx.Commit()
			}
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	})
	return http.ListenAndServe(address, mux)
}

// book returns its payload as the result.
func book(ctx context.Context, tx *sql.Tx, trip json.RawMessage) (json.RawMessage, error) {
	_, err := tx.ExecContext(ctx, "INSERT INTO effect VALUES (? ->> '$', 'book')", string(trip))
	return trip, err
}

func cancel(ctx context.Context, tx *sql.Tx, trip, result json.RawMessage) error {
	if string(result) != string(trip) {
		return errors.New("the result of the booking is lost")
	}
	_, err := tx.ExecContext(ctx, "INSERT INTO effect VALUES (? ->> '$', 'cancel')", string(trip))
	return err
}
