// Command service is the Go service of the checkout.
package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/participant"
)

type saleV1 struct {
	Order   string `json:"order"`
	Card    string `json:"card"`
	Address struct {
		City string `json:"city"`
	} `json:"address"`
}

type saleV2 struct {
	Order   string `json:"order"`
	Card    string `json:"card"`
	Address struct {
		City string `json:"city"`
		Zip  string `json:"zip,omitzero"`
	} `json:"address"`
	Discount int `json:"discount,omitzero"`
}

type charge struct {
	ID string `json:"id"`
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	run := serve[saleV2]
	if os.Getenv("VERSION") == "1" {
		run = serve[saleV1]
	}
	if err := run(ctx); err != nil {
		panic(err)
	}
}

func serve[Sale any](ctx context.Context) error {
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxIdleConns(10)
	bill := func(ctx context.Context, tx *sql.Tx, _ participant.Request, s Sale) (any, error) {
		return nil, store(ctx, tx, "bill", s)
	}
	ship := func(ctx context.Context, tx *sql.Tx, s Sale) (any, error) { return nil, store(ctx, tx, "ship", s) }
	unship := func(ctx context.Context, tx *sql.Tx, s Sale, _ any) error { return store(ctx, tx, "unship", s) }
	receipt := func(ctx context.Context, tx *sql.Tx, s Sale) (any, error) { return nil, store(ctx, tx, "receipt", s) }
	p, err := participant.New(ctx, participant.Config{
		Service: "go", DB: db, Dialect: participant.PostgreSQLPrepared(), Isolation: sql.LevelReadCommitted,
		Operations: map[string]participant.Operation{
			"bill": participant.Operation{Locks: []participant.LockTemplate{{Key: "orders/{order}"}}}.WithPrepare(bill),
		},
		Actions: map[string]participant.Action{
			"ship":    participant.Action{}.WithDo(ship).WithUndo(unship),
			"receipt": participant.Action{}.WithDo(receipt),
		},
		ExternalActions: map[string]participant.ExternalAction{
			"charge": participant.ExternalAction{}.WithDo(pay[Sale]).WithUndo(refund[Sale]),
		},
	})
	if err != nil {
		return err
	}
	defer p.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT"))
	if err != nil {
		return err
	}
	return p.Serve(ctx, listener, participant.ServeConfig{})
}

func store(ctx context.Context, tx *sql.Tx, kind string, sale any) error {
	text, err := json.Marshal(sale)
	if err == nil {
		_, err = tx.ExecContext(ctx, `INSERT INTO effect VALUES ($1, $2)`, kind, string(text))
	}
	return err
}

func pay[Sale any](ctx context.Context, call participant.ExternalCall, s Sale) (c charge, err error) {
	body, err := post(ctx, "/charges", call.Key, s)
	if err == nil {
		err = json.Unmarshal(body, &c)
	}
	return c, err
}

func refund[Sale any](ctx context.Context, call participant.ExternalCall, s Sale, c charge) error {
	_, err := post(ctx, "/charges/"+c.ID+"/refund", call.Key, s)
	return err
}

func post(ctx context.Context, path, key string, sale any) ([]byte, error) {
	body, err := json.Marshal(sale)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("PROVIDER_URL")+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Idempotency-Key", key)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return io.ReadAll(resp.Body)
	case http.StatusPaymentRequired:
		return nil, participant.Declined("card_declined", "the card was declined")
	}
	return nil, fmt.Errorf("the provider responded with %s", resp.Status)
}
