// Command participant is the Go SDK's program for `assent conformance participant`, and the model for such programs
// in other languages. docs/reference/conformance.md specifies it.
//
//	scripts/go.sh build -o participant ./examples/conformance/participant
//	assent conformance participant --dsn postgres://postgres@127.0.0.1/postgres -- ./participant
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/participant"
)

const service = "conformance"

func main() {
	slog.Error("stopped", "error", serve(context.Background()))
	os.Exit(1)
}

func serve(ctx context.Context) error {
	if os.Getenv("DATABASE_URL") == "" {
		return errors.New("DATABASE_URL is not set: run the suite with --dsn")
	}
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(10)
	db.SetMaxIdleConns(10)
	p, err := participant.New(ctx, participant.Config{ // reads ASSENT_SERVICE_KEY_FILE
		Service: service, DB: db, Dialect: participant.PostgreSQLPrepared(), Isolation: sql.LevelReadCommitted,
		Operations: operations(), Actions: map[string]participant.Action{"add": action(), "bill": billAction()},
		ExternalActions: map[string]participant.ExternalAction{"charge": charge(), "pay": payAction()},
	})
	if err != nil {
		return err
	}
	defer p.Close()

	mux := http.NewServeMux()
	mux.Handle("/assent/", p.Handler())
	mux.HandleFunc("GET /features", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"features":["forget","incarnations","one_cluster","external","shared_pool","codes","positions","contracts"]}`)
	})
	mux.HandleFunc("GET /block", func(w http.ResponseWriter, r *http.Request) {
		if _, err := db.ExecContext(r.Context(), `DO $$ BEGIN LOCK TABLE conformance_effect IN SHARE MODE; END $$`); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	mux.HandleFunc("GET /effects/{marker}", func(w http.ResponseWriter, r *http.Request) {
		var n int
		if err := db.QueryRowContext(r.Context(), countEffects, r.PathValue("marker")).Scan(&n); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, n)
	})
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:"+os.Getenv("PORT"))
	if err != nil {
		return err
	}
	return p.Serve(ctx, l, participant.ServeConfig{Handler: mux}) // reads ASSENT_URL
}

const (
	countEffects = `SELECT coalesce(sum(amount), 0) FROM conformance_effect WHERE marker = $1`
	insertEffect = `INSERT INTO conformance_effect (marker, amount) VALUES ($1, $2)`
)

// payload is for the raw handlers, which accept other fields. bill.go has the typed handlers.
type payload struct {
	Op, Marker string
	Ms         int
}

func decode(raw json.RawMessage) (p payload, err error) {
	if err := json.Unmarshal(raw, &p); err != nil {
		return p, participant.No("invalid payload: " + err.Error())
	}
	return p, nil
}

// perform adds an effect, and then does what the payload's op says.
func perform(ctx context.Context, tx *sql.Tx, raw json.RawMessage) (json.RawMessage, error) {
	p, err := decode(raw)
	if err != nil {
		return nil, err
	}
	if _, err := tx.ExecContext(ctx, insertEffect, p.Marker, 1); err != nil {
		return nil, err
	}
	switch p.Op {
	case "add":
		return raw, nil
	case "throw":
		err = errors.New("the operation failed")
	case "slow":
		select {
		case <-time.After(time.Duration(p.Ms) * time.Millisecond):
		case <-ctx.Done():
			err = ctx.Err()
		}
	case "violate":
		_, err = tx.ExecContext(ctx, insertEffect, p.Marker, 0)
	case "conflict":
		_, err = tx.ExecContext(ctx, `DO $$ BEGIN RAISE lock_not_available; END $$`)
	case "swallow":
		_, _ = tx.ExecContext(ctx, `SELECT 1/0`)
	case "commit":
		_ = tx.Commit()
	default:
		err = participant.NoWithCode("declined", "refused")
	}
	return nil, err
}

func operations() map[string]participant.Operation {
	params, locks := map[string]string{"marker": "string"}, []participant.LockTemplate{{Key: "effects/{marker}"}}
	ops := map[string]participant.Operation{"bill": billOperation(), "read": {
		Params: params, Locks: locks, ReadOnly: true,
		Prepare: func(ctx context.Context, tx *sql.Tx, r participant.Request) (json.RawMessage, error) {
			p, err := decode(r.Payload)
			var count []byte
			if err == nil {
				err = tx.QueryRowContext(ctx, countEffects, p.Marker).Scan(&count)
			}
			return count, err
		},
	}}
	for _, name := range []string{"add", "refuse", "throw", "slow", "violate", "conflict", "swallow", "commit"} {
		ops[name] = participant.Operation{
			Params: params, Locks: locks,
			Prepare: func(ctx context.Context, tx *sql.Tx, r participant.Request) (json.RawMessage, error) {
				return perform(ctx, tx, r.Payload)
			},
		}
	}
	return ops
}

func action() participant.Action {
	return participant.Action{
		Do: perform,
		Undo: func(ctx context.Context, tx *sql.Tx, raw, _ json.RawMessage) error {
			p, err := decode(raw)
			if err == nil {
				_, err = tx.ExecContext(ctx, insertEffect, p.Marker, -1)
			}
			return err
		},
		Validate: func(_ context.Context, raw json.RawMessage) error {
			p, err := decode(raw)
			if err == nil && p.Op == "refuse" {
				err = participant.No("it would be refused")
			}
			return err
		},
	}
}

func charge() participant.ExternalAction {
	type receipt struct {
		Key    string `json:"key"`
		Marker string `json:"marker"`
	}
	return participant.ExternalAction{
		Do: func(_ context.Context, call participant.ExternalCall) (json.RawMessage, error) {
			switch p, err := decode(call.Payload); {
			case err != nil:
				return nil, err
			case p.Op == "add":
				return json.Marshal(receipt{call.Key, p.Marker})
			case p.Op == "throw":
				return nil, errors.New("the provider did not respond")
			}
			return nil, participant.No("declined")
		},
		Undo: func(_ context.Context, call participant.ExternalCall, result json.RawMessage) error {
			var got receipt
			p, err := decode(call.Payload)
			if err != nil || json.Unmarshal(result, &got) != nil || got != (receipt{call.DoKey, p.Marker}) || call.Key == call.DoKey {
				return errors.New("the undo does not match its do")
			}
			return nil
		},
	}
}
