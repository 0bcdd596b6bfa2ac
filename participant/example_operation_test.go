package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/participant"
)

type Take struct { // {"op":"take","item":"bolt","count":3}
	Item  string `json:"item"`
	Count uint32 `json:"count"`
	Note  string `json:"note,omitzero"`
}

func reserve(ctx context.Context, tx *sql.Tx, _ participant.Request, t Take) (left int, err error) {
	err = tx.QueryRowContext(ctx, `UPDATE shelf SET reserved = reserved + ?1 WHERE item = ?2 AND count - reserved >= ?1
		RETURNING count - reserved`, t.Count, t.Item).Scan(&left)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, participant.No("not enough of " + t.Item)
	}
	return left, err
}

// With PostgreSQLPrepared or MySQLPrepared, reserve would change count, and there would be no confirm and no cancel.
func confirm(ctx context.Context, tx *sql.Tx, _ participant.Request, t Take) error {
	_, err := tx.ExecContext(ctx, `UPDATE shelf SET count = count - ?1, reserved = reserved - ?1 WHERE item = ?2`, t.Count, t.Item)
	return err
}

func cancel(ctx context.Context, tx *sql.Tx, _ participant.Request, t Take) error {
	_, err := tx.ExecContext(ctx, `UPDATE shelf SET reserved = reserved - ?1 WHERE item = ?2`, t.Count, t.Item)
	return err
}

// A service declares its operations, so that clients name no lock keys.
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

	ctx := context.Background()
	take := participant.Operation{Locks: []participant.LockTemplate{{Key: "item/{item}"}}}.
		WithPrepare(reserve).WithCommit(confirm).WithRollback(cancel)
	p, err := participant.New(ctx, participant.Config{
		Service: "shelf", DB: db, Dialect: participant.SQLite(), Operations: map[string]participant.Operation{"take": take},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer p.Close()

	// A real service would call p.Serve, which registers these declarations.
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
	// {"take":{"params":{"item":"string"},"locks":[{"key":"item/{item}"}]}} <nil>
	// yes "" <nil>
	// no "not enough of bolt" <nil>
}
