// Command client is the Go client of the checkout.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
)

type order struct {
	Order, Way string
	Operations []assent.Operation
}

type report struct {
	Outcome string `json:"outcome"`
	Code    string `json:"code"`
	Error   string `json:"error"`
}

func main() {
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	client, err := assent.New(assent.Config{FailFast: true})
	if err != nil {
		panic(err)
	}
	http.HandleFunc("GET /health", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("POST /order", func(w http.ResponseWriter, r *http.Request) {
		var o order
		err := json.NewDecoder(r.Body).Decode(&o)
		if err == nil {
			err = place(r.Context(), client, db, o)
		}
		_ = json.NewEncoder(w).Encode(reportOf(err))
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

func place(ctx context.Context, client *assent.Client, db *sql.DB, o order) error {
	s := assent.Submission{IdempotencyKey: &o.Order, Operations: o.Operations}
	insert := func(ctx context.Context, tx *sql.Tx, _ *assent.Transaction) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO effect VALUES ('order', json_build_object('order', $1::text))`, o.Order)
		return err
	}
	switch o.Way {
	case "submit":
		_, err := client.Submit(ctx, s)
		return err
	case "reserve first":
		_, err := client.ReserveFirst(ctx, s, assent.Work("shop-db", db, insert))
		return err
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := insert(ctx, tx, nil); err != nil {
		return err
	}
	_, err = client.Commit(ctx, assent.Local("shop-db", tx), s)
	return err
}

func reportOf(err error) report {
	if err == nil {
		return report{Outcome: "committed"}
	}
	r := report{Outcome: "aborted", Error: err.Error()}
	if aborted, ok := errors.AsType[*assent.AbortedError](err); ok {
		r.Code = aborted.Code
	}
	if _, ok := errors.AsType[*assent.UnknownOutcomeError](err); ok {
		r.Outcome = "unknown"
	}
	return r
}
