package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/participant"
)

// changeShelf returns a function that runs a statement with the payload's count and item.
func changeShelf(statement string) func(context.Context, *sql.Tx, participant.Request) error {
	return func(ctx context.Context, tx *sql.Tx, r participant.Request) error {
		var args struct {
			Item  string
			Count uint32
		}
		if err := r.Decode(&args); err != nil {
			return err
		}
		result, err := tx.ExecContext(ctx, statement, args.Count, args.Item)
		if err != nil {
			return err
		}
		rows, err := result.RowsAffected()
		if err == nil && rows == 0 {
			return participant.No("not enough of " + args.Item)
		}
		return err
	}
}

// A service declares its operations, so that clients send only {"op":"take","item":"bolt","count":3} and
// name no lock keys.
func ExampleOperation() {
	dir, err := os.MkdirTemp("", "shelf")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir)
	db, err := sql.Open("sqlite", "file:"+filepath.Join(dir, "shelf.db")+
		"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer db.Close()
	if _, err := db.Exec(`CREATE TABLE shelf (item TEXT PRIMARY KEY, count INTEGER, reserved INTEGER); INSERT INTO shelf VALUES ('bolt', 5, 0)`); err != nil {
		fmt.Println(err)
		return
	}

	reserve := changeShelf(`UPDATE shelf SET reserved = reserved + ?1 WHERE item = ?2 AND count - reserved >= ?1`)
	ctx := context.Background()
	p, err := participant.New(ctx, participant.Config{
		Service: "shelf", DB: db, Dialect: participant.SQLite(),
		Operations: map[string]participant.Operation{
			"take": {
				Params: map[string]string{"item": "string", "count": "integer"},
				Locks:  []participant.LockTemplate{{Key: "item/{item}"}},
				Prepare: func(ctx context.Context, tx *sql.Tx, r participant.Request) (json.RawMessage, error) {
					return nil, reserve(ctx, tx, r)
				},
				// With PostgreSQLPrepared or MySQLPrepared, Prepare would change count, and these would be nil.
				Commit:   changeShelf(`UPDATE shelf SET count = count - ?1, reserved = reserved - ?1 WHERE item = ?2`),
				Rollback: changeShelf(`UPDATE shelf SET reserved = reserved - ?1 WHERE item = ?2`),
			},
		},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer p.Close()

	// A real service would serve p.Handler() and call p.Register, which sends these declarations.
	declared, err := json.Marshal(p.Registration("http://shelf.internal:8080/assent").Operations)
	fmt.Println(string(declared), err)

	// Simulate the coordinator's prepares for two transactions.
	payloads := []json.RawMessage{json.RawMessage(`{"op":"take","item":"bolt","count":3}`)}
	for _, transaction := range []string{"0197b0c4-8000-7000-8000-000000000001", "0197b0c4-8000-7000-8000-000000000002"} {
		vote, err := p.Prepare(ctx, &participant.Call{
			Phase: participant.PhasePrepare, Transaction: transaction, Branch: 1, Operations: payloads, Count: 1, Digest: participant.Digest(payloads),
		})
		fmt.Printf("%s %q %v\n", vote.Vote, vote.Reason, err)
	}
	// Output:
	// {"take":{"params":{"count":"integer","item":"string"},"locks":[{"key":"item/{item}"}]}} <nil>
	// yes "" <nil>
	// no "not enough of bolt" <nil>
}
