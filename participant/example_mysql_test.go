package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"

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
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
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
	listener, err := net.Listen("tcp", ":8080")
	if err == nil { // ASSENT_URL names the coordinator, and ASSENT_SERVICE_KEY_FILE the signing key
		err = p.Serve(ctx, listener, participant.ServeConfig{URL: "http://wallets.internal:8080/assent"})
	}
	if err != nil {
		slog.Error("serve", "error", err)
	}
}
