//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

const swallowErrors = `DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END;`

// routineDatabase returns a database with an account and a routine, and drops it when the test ends.
func routineDatabase(t *testing.T, s *mysqltest.Server, routine string) string {
	name := s.Database(t, `CREATE TABLE account (n int PRIMARY KEY)`, `INSERT INTO account VALUES (100)`, routine)
	t.Cleanup(func() { testkit.NoError(t, s.SQL(context.WithoutCancel(t.Context()), "", `DROP DATABASE `+name)) })
	return name
}

// voteOnStatement prepares an XA branch that runs a statement. Its result is the session's lock timeout.
func voteOnStatement(t *testing.T, db *sql.DB, statement string) participant.Vote {
	p := start(t, db, withMySQL(true, func(c *participant.Config) {
		c.Preparer = preparer(func(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
			var seconds []byte
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return nil, err
			}
			err := tx.QueryRowContext(ctx, `SELECT @@innodb_lock_wait_timeout`).Scan(&seconds)
			return []json.RawMessage{seconds}, err
		})
	}))
	c := prepareCall(newID(), `1`)
	c.OnePhase = true
	return retryCall(t, p.Prepare, c)
}

func testMySQLRoutineSearch(t *testing.T, s *mysqltest.Server) {
	const function = `CREATE FUNCTION f() RETURNS int DETERMINISTIC BEGIN ` + swallowErrors + ` RETURN 1; END`
	for name, c := range map[string]struct {
		routine           string
		elsewhere, lifted bool
	}{
		"procedure":                   {routine: `CREATE PROCEDURE p() BEGIN END`, lifted: true},
		"procedure of another schema": {routine: `CREATE PROCEDURE p() BEGIN END`, elsewhere: true, lifted: true},
		"function":                    {routine: function, lifted: true},
		"function of another schema":  {routine: function, elsewhere: true, lifted: true},
		"trigger":                     {routine: `CREATE TRIGGER t BEFORE UPDATE ON account FOR EACH ROW BEGIN ` + swallowErrors + ` END`, lifted: true},
		"plain function":              {routine: `CREATE FUNCTION f() RETURNS int DETERMINISTIC RETURN 1`},
		"routine of Assent":           {routine: `CREATE PROCEDURE assent_v1_mark() BEGIN END`},
	} {
		t.Run("lock timeout beside a "+name, func(t *testing.T) {
			database := routineDatabase(t, s, c.routine)
			if c.elsewhere {
				database = s.Database(t)
			}
			db, want := s.Open(t, database), "1"
			if c.lifted {
				testkit.NoError(t, db.QueryRow(`SELECT @@global.innodb_lock_wait_timeout`).Scan(&want))
			}
			if v := voteOnStatement(t, db, `DO 0`); len(v.Results) != 1 || string(v.Results[0]) != want {
				t.Errorf("voted %s with the lock timeout %s, want %s", v.Vote, v.Results, want)
			}
		})
	}
}

// The procedure is in another schema than the participant's tables.
func testMySQLSwallowedXAError(t *testing.T, s *mysqltest.Server) {
	const temporary = "CREATE TEMPORARY TABLE t (n int)"
	balances := map[string]int{"START TRANSACTION": 100, "COMMIT": 100, "ROLLBACK": 100, "TRUNCATE account": 100, temporary: 100, "DO 0": 70}
	if s.MariaDB {
		balances[temporary] = 70
	}
	for statement, balance := range balances {
		t.Run(statement, func(t *testing.T) {
			t.Parallel()
			billing := routineDatabase(t, s, fmt.Sprintf(`CREATE PROCEDURE p() BEGIN %s UPDATE account SET n = 70; %s; END`, swallowErrors, statement))
			db := s.Open(t, s.Database(t))
			v := voteOnStatement(t, db, `CALL `+billing+`.p()`)
			if refused := v.Vote == "no" && strings.Contains(v.Reason, "XA transaction rejects"); refused != (balance == 100) {
				t.Errorf("voted %+v", v)
			}
			expectCount(t, db, balance, `SELECT n FROM `+billing+`.account`)
		})
	}
}
