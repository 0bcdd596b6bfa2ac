package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/participant"
)

// stock takes goods out of a warehouse: {"item":"bolt","pieces":3}. It needs no Commit or
// Rollback method, because PostgreSQL keeps the prepared transaction until the decision.
type stock struct{}

type picking struct {
	Item   string
	Pieces int64
}

func (stock) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	var results []json.RawMessage
	for _, op := range b.Operations {
		var p picking
		if err := json.Unmarshal(op, &p); err != nil || p.Pieces <= 0 {
			return nil, participant.No("not a picking")
		}
		var left int64
		err := tx.QueryRowContext(ctx, `UPDATE stock SET pieces = pieces - $1 WHERE item = $2 RETURNING pieces`, p.Pieces, p.Item).Scan(&left)
		switch {
		case errors.Is(err, sql.ErrNoRows):
			return nil, participant.No("no such item: " + p.Item)
		case err != nil:
			return nil, err // a rejection by the server, such as a violated CHECK (pieces >= 0), is a no vote
		}
		result, err := json.Marshal(map[string]int64{"left": left})
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

// This service uses PostgreSQL's prepared transactions to commit or roll back its work. The server needs
// max_prepared_transactions above 0, and a table named stock.
func ExamplePostgreSQLPrepared() {
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		slog.Error("open the database", "error", err)
		return
	}
	defer db.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	p, err := participant.New(ctx, participant.Config{
		Service: "stock", DB: db, Dialect: participant.PostgreSQLPrepared(), Preparer: stock{},
		// Clients lock the items that they pick. At SERIALIZABLE, operations on different items
		// could wait for each other.
		Isolation: sql.LevelReadCommitted,
	})
	if err != nil {
		slog.Error("start", "error", err) // names the server setting that is wrong, and how to fix it
		return
	}
	defer p.Close()
	listener, err := net.Listen("tcp", ":8080")
	if err == nil { // ASSENT_URL names the coordinator, and ASSENT_SERVICE_KEY_FILE the signing key
		err = p.Serve(ctx, listener, participant.ServeConfig{URL: "http://stock.internal:8080/assent"})
	}
	if err != nil {
		slog.Error("serve", "error", err)
	}
}
