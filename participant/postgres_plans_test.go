//go:build integration

package participant_test

import (
	"database/sql"
	"log/slog"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestPostgreSQLReadsNoWholeTable(t *testing.T) {
	s := &postgres{Cluster: pgtest.Start(t, "autovacuum = off")}
	t.Run("plans that were made for an empty table", func(t *testing.T) { plansOfAnEmptyTable(t, s) })
	t.Run("the index of prepared rows", func(t *testing.T) { lateIndex(t, s) })
	t.Run("a role that cannot build it", func(t *testing.T) { lateIndexDenied(t, s) })
	t.Run("the clean-up without statistics", func(t *testing.T) { cleanupWithoutStatistics(t, s) })
}

func handlerOnPostgres(c *participant.Config) {
	c.Dialect, c.Handler = participant.PostgreSQL(), handler{}
}

func execAll(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		testkit.Value(db.Exec(statement))(t)
	}
}

func (s *postgres) outcomeRowsRead(t *testing.T, dsn string) int {
	name, _, _ := strings.Cut(dsn, "?")
	return s.Reads(t, path.Base(name), "assent_outcome").Rows
}

func plansOfAnEmptyTable(t *testing.T, s *postgres) {
	const rows = 5000
	dsn := s.database(t)
	db := openPostgres(t, dsn)
	db.SetMaxOpenConns(1) // a single session, which keeps its cached plans
	p := start(t, db, handlerOnPostgres)
	now := time.Now().UnixMilli()
	orders := func(n int) {
		for range n {
			now++
			tx := id(now)
			for range 2 { // a repeated call has its own statements
				vote(t, p, prepareCall(tx, `1`), "yes")
			}
			for range 2 {
				finish(t, p, tx, participant.PhaseCommit, participant.OutcomeCommitted)
			}
			testkit.Value(p.Status(t.Context(), finishCall(tx, participant.PhaseStatus)))(t)
		}
	}
	execAll(t, db, `VACUUM ANALYZE assent_outcome`)
	orders(8) // the server considers a generic plan after five executions
	execAll(t, db, pgtest.OldOutcomes(rows))
	orders(3)
	p.Close()
	if read := s.outcomeRowsRead(t, dsn); read >= rows {
		t.Errorf("%d rows were read in a table of %d", read, rows)
	}
}

const (
	largeTable = 45_000
	validIndex = `SELECT count(*) FROM pg_index WHERE indexrelid = to_regclass('assent_outcome_prepared') AND indisvalid`
)

func wantInDoubt(t *testing.T, p *participant.Participant, want int) {
	t.Helper()
	if list := testkit.Value(p.InDoubt(t.Context(), "", 0, 10))(t); len(list) != want {
		t.Fatalf("in doubt: %v, want %d branches", list, want)
	}
}

func lateIndex(t *testing.T, s *postgres) {
	dsn := s.database(t)
	db := openPostgres(t, dsn)
	p := start(t, db, handlerOnPostgres)
	now := time.Now().UnixMilli()
	vote(t, p, prepareCall(id(now), `1`), "yes")
	execAll(t, db, `ANALYZE assent_outcome`, pgtest.OldOutcomes(largeTable)) // by the statistics, every row is prepared

	// The build waits for this writer, and must not block others meanwhile. The build's first attempt is
	// then interrupted.
	writer := testkit.Value(db.Begin())(t)
	testkit.Value(writer.Exec(`LOCK assent_outcome IN ROW EXCLUSIVE MODE`))(t)
	const building = `FROM pg_stat_activity WHERE query LIKE 'CREATE INDEX%' AND wait_event_type = 'Lock'`
	testkit.Await(t, "the build waits", func() bool {
		wantInDoubt(t, p, 1)
		return one(t, db, `SELECT count(*) `+building) == 1
	})
	vote(t, p, prepareCall(id(now+1), `1`), "yes")
	p.Close()
	testkit.Await(t, "the build has ended", func() bool { return one(t, db, `SELECT count(pg_terminate_backend(pid)) `+building) == 0 })
	if err := writer.Rollback(); err != nil {
		t.Fatal(err)
	}

	p = start(t, db, handlerOnPostgres)
	testkit.Await(t, "the index is valid", func() bool {
		wantInDoubt(t, p, 2)
		return one(t, db, validIndex) == 1
	})
	p.Close()
	before := s.outcomeRowsRead(t, dsn)
	p = start(t, openPostgres(t, dsn), handlerOnPostgres)
	wantInDoubt(t, p, 2)
	p.Close()
	if read := s.outcomeRowsRead(t, dsn) - before; read > 10 {
		t.Errorf("a start and a sweep have read %d rows for 2 prepared ones", read)
	}
}

// lines passes on each line of a log.
type lines chan string

func (l lines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func lateIndexDenied(t *testing.T, s *postgres) {
	dsn := s.database(t)
	admin := openPostgres(t, dsn)
	start(t, admin, handlerOnPostgres).Close()
	execAll(t, admin, pgtest.OldOutcomes(largeTable), `VACUUM assent_outcome`, `CREATE ROLE creates_nothing LOGIN`,
		`GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO creates_nothing`)
	log := make(lines, 100)
	p := start(t, openPostgres(t, dsn+"&user=creates_nothing"), func(c *participant.Config) {
		handlerOnPostgres(c)
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	})
	vote(t, p, prepareCall(id(time.Now().UnixMilli()), `1`), "yes")
	testkit.Await(t, "there is a warning", func() bool {
		wantInDoubt(t, p, 1)
		return len(log) > 0
	})
	_, statement, _ := strings.Cut(<-log, `statement="`)
	statement, _, _ = strings.Cut(statement, `"`)
	wantInDoubt(t, p, 1)
	execAll(t, admin, statement)
	if one(t, admin, validIndex) != 1 || len(log) > 0 {
		t.Errorf("the advice %q has built no index, or was repeated %d times", statement, len(log))
	}
}

func cleanupWithoutStatistics(t *testing.T, s *postgres) {
	const rows = largeTable
	dsn := s.database(t)
	db := openPostgres(t, dsn)
	db.SetMaxOpenConns(3) // too few for the index, whose build would read the table
	p := start(t, db, handlerOnPostgres)
	tombstones := strings.NewReplacer("1 << 20", "0", "'committed'", "'rolled_back'").Replace(pgtest.OldOutcomes(rows))
	execAll(t, db, `VACUUM ANALYZE assent_outcome`, tombstones)
	now := time.Now().UnixMilli()
	herald := prepareCall(id(now), `1`)
	herald.ForgottenBelow = floorID(now)
	vote(t, p, herald, "yes")
	testkit.Await(t, "the last row is deleted", func() bool {
		const last = `SELECT ` + pgtest.OldID + ` FROM (VALUES ($1::int)) last (n)`
		return one(t, db, `SELECT count(*) FROM assent_outcome WHERE txn = (`+last+`)`, rows) == 0
	})
	p.Close()
	// Each row is read three times: to find the end of its page, to find the end of its batch, and to delete the row.
	if read := s.outcomeRowsRead(t, dsn); read > 4*rows {
		t.Errorf("%d rows were read to delete %d", read, rows)
	}
}
