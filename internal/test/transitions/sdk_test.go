package transitions

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"log/slog"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"
	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var quiet = slog.New(slog.DiscardHandler)

const (
	add     = `UPDATE counter SET n = n + 1`
	reserve = `UPDATE counter SET held = held + 1`
	confirm = `UPDATE counter SET held = held - 1, n = n + 1`
	cancel  = `UPDATE counter SET held = held - 1`
)

func open(t *testing.T, driver, dsn string) *sql.DB {
	db, err := sql.Open(driver, dsn)
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// newCounter creates the table of effects, and returns Target.Effects.
func newCounter(t *testing.T, db *sql.DB) func() int {
	for _, statement := range []string{`CREATE TABLE counter (id int PRIMARY KEY, n int, held int)`, `INSERT INTO counter VALUES (1, 0, 0)`} {
		_, err := db.Exec(statement)
		testkit.NoError(t, err)
	}
	return func() (n int) {
		testkit.NoError(t, db.QueryRow(`SELECT CASE held WHEN 0 THEN n ELSE -1 END FROM counter`).Scan(&n))
		return n
	}
}

// work runs the statement, and then votes as the payload says.
func work(ctx context.Context, tx *sql.Tx, statement string, payload json.RawMessage) error {
	_, err := tx.ExecContext(ctx, statement)
	return cmp.Or(err, map[string]error{`"no"`: participant.No("no"), `"read"`: participant.ReadOnly}[string(payload)])
}

// service is a Handler or Preparer whose prepare runs the given statement.
type service string

func (s service) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	return nil, work(ctx, tx, string(s), b.Operations[0])
}

func (service) Commit(ctx context.Context, tx *sql.Tx, _ participant.Branch) error {
	return work(ctx, tx, confirm, nil)
}

func (service) Rollback(ctx context.Context, tx *sql.Tx, _ participant.Branch) error {
	return work(ctx, tx, cancel, nil)
}

func startSDK(t *testing.T, cfg participant.Config) (*participant.Participant, Target) {
	cfg.Service, cfg.Logger = Service, quiet
	cfg.Actions = map[string]participant.Action{"add": {
		Do: func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (json.RawMessage, error) {
			return nil, work(ctx, tx, add, payload)
		},
		Undo: func(ctx context.Context, tx *sql.Tx, _, _ json.RawMessage) error {
			return work(ctx, tx, `UPDATE counter SET n = n - 1`, nil)
		},
	}}
	cfg.Actions["check"] = participant.Marked()
	p, err := participant.New(t.Context(), cfg)
	testkit.NoError(t, err)
	t.Cleanup(p.Close)
	return p, Target{
		Handler: p.Handler(), Yes: `"yes"`, No: `"no"`, ReadOnly: `"read"`,
		Effects: newCounter(t, cfg.DB), Hidden: cfg.Preparer != nil, Action: "add",
	}
}

func TestSQLiteFollowsTheTransitions(t *testing.T) {
	t.Parallel()
	db := open(t, "sqlite", "file:"+filepath.Join(t.TempDir(), "db")+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	runSDK(t, participant.Config{DB: db, Dialect: participant.SQLite(), Handler: service(reserve)})
}
