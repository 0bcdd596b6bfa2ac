package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"time"

	_ "github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent/participant"
)

const walletSchema = `CREATE TABLE IF NOT EXISTS wallet (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL CHECK (cents >= 0)) ENGINE = InnoDB`

// wallets debits a wallet: {"wallet":1,"cents":30}. It needs no Commit or Rollback, because the database
// holds the work until the decision.
type wallets struct{}

func (wallets) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	for _, op := range b.Operations {
		var debit struct{ Wallet, Cents int64 }
		if err := json.Unmarshal(op, &debit); err != nil || debit.Cents <= 0 {
			return nil, participant.No("not a debit")
		}
		result, err := tx.ExecContext(ctx, `UPDATE wallet SET cents = cents - ? WHERE id = ?`, debit.Cents, debit.Wallet)
		if err != nil {
			return nil, err // a violated CHECK is a no vote
		}
		if rows, err := result.RowsAffected(); err != nil {
			return nil, err
		} else if rows == 0 {
			return nil, participant.No(fmt.Sprint("no wallet ", debit.Wallet))
		}
	}
	return nil, nil
}

// A service whose work MySQL or MariaDB holds as XA transactions.
func ExampleMySQLPrepared() {
	db, err := sql.Open("mysql", os.Getenv("DATABASE_DSN")) // such as app@tcp(db:3306)/bank
	if err != nil {
		slog.Error("open the database", "error", err)
		return
	}
	defer db.Close()
	db.SetMaxOpenConns(32) // on MariaDB, each prepared branch keeps a connection
	db.SetMaxIdleConns(32)
	ctx := context.Background()
	if _, err := db.ExecContext(ctx, walletSchema); err != nil {
		slog.Error("create the table", "error", err)
		return
	}
	p, err := participant.New(ctx, participant.Config{
		Service: "wallets", DB: db, Dialect: participant.MySQLPrepared(), Preparer: wallets{},
		Isolation: sql.LevelReadCommitted, // clients lock the wallets that they debit
	})
	if err != nil {
		slog.Error("start", "error", err) // names the server's setting that is unsafe
		return
	}
	defer p.Close()
	mux := http.NewServeMux()
	mux.Handle("/assent/", p.Handler())
	go func() {
		if err := p.Register(ctx, "http://127.0.0.1:7070", "http://wallets.internal:8080/assent"); err != nil {
			slog.Error("register", "error", err)
		}
	}()
	server := &http.Server{Addr: ":8080", Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	slog.Error("serve", "error", server.ListenAndServe())
}
