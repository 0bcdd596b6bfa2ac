package participant_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/participant"
)

// A consumer writes one invoice per message, although the broker delivers a message twice.
func ExampleInbox() {
	dir, err := os.MkdirTemp("", "billing")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir)
	db, err := sql.Open("sqlite", "file:"+filepath.Join(dir, "billing.db")+
		"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer db.Close()
	if _, err := db.Exec(`CREATE TABLE invoice (item TEXT)`); err != nil {
		fmt.Println(err)
		return
	}

	ctx := context.Background()
	inbox, err := participant.NewInbox(ctx, participant.InboxConfig{Consumer: "billing", DB: db, Dialect: participant.SQLite()})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer inbox.Close()

	// The id is the message's Assent-Message-Id header.
	for _, message := range []struct{ id, item string }{
		{"0197b0c4-8000-7000-8000-000000000001/2/0", "bolts"},
		{"0197b0c4-8000-7000-8000-000000000001/2/1", "nuts"},
		{"0197b0c4-8000-7000-8000-000000000001/2/0", "bolts"},
	} {
		ran, err := inbox.Handle(ctx, message.id, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, `INSERT INTO invoice VALUES (?)`, message.item)
			return err
		})
		fmt.Println(message.item, ran, err) // acknowledge the message if err is nil
	}
	// Output:
	// bolts true <nil>
	// nuts true <nil>
	// bolts false <nil>
}
