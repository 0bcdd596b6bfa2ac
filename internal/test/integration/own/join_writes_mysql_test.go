//go:build servers

package own

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A join under shared keys claims its caller's token only if it has changed rows. All joins share a session.
func (s *mysqlSystem) writesOfJoins(t *testing.T) {
	s.Service("prices")
	s.query(t, `CREATE TABLE item (id int PRIMARY KEY, n int)`, `INSERT INTO item VALUES (1, 1)`, `GRANT ALL ON shop.item TO app`,
		`CREATE FUNCTION sell() RETURNS int DETERMINISTIC BEGIN UPDATE item SET n = n - 1; RETURN 1; END`)
	defer s.query(t, `DROP FUNCTION sell`)
	shop := s.open(t, func(c net.Conn) net.Conn { return c }) // a pool remembers that it has seen a function
	price := assent.StepOperation{Now: true, Operation: assent.Operation{Service: "prices", Payload: 1, Locks: []assent.Lock{assent.Shared("k")}}}
	// The markers of a call and of a read change the branch's outcome row.
	marks := inOrder(calling(t, doesNothing), execute(`DO 0`), func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
		_, err := tx.Now(ctx, price.Service, 1, price.Locks...)
		return err
	}, calling(t, doesNothing), calling(t, doesNothing))
	sweep := execute(`DELETE FROM item WHERE id = 9`)
	for name, c := range map[string]struct {
		work  stepIn
		write bool
	}{
		"an insert":            {execute(`INSERT INTO item VALUES (2, 1)`), true},
		"a delete":             {execute(`DELETE FROM item`), true},
		"a function":           {execute(`SELECT sell()`), true},
		"a write with markers": {inOrder(execute(`UPDATE item SET n = 2`), marks), true},
		"a prepared statement": {func(ctx context.Context, _ *assent.Tx, local *sql.Tx) error {
			_, err := local.ExecContext(ctx, `UPDATE item SET n = ?`, 2)
			return err
		}, true},
		"a locking read":       {execute(`SELECT * FROM item FOR UPDATE`), false},
		"a grouped query":      {execute(`SELECT n, count(*) FROM item GROUP BY n`), false},
		"a sweep":              {sweep, false},
		"a sweep with markers": {inOrder(sweep, marks), false},
	} {
		done := errors.New("the work is rolled back")
		_, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
			header := http.Header{"Assent-Transaction": {tx.ID()}, "Assent-Call": {"token"}}
			testkit.NoError(t, s.Client.Join(t.Context(), header, shop, func(ctx context.Context, local *sql.Tx) error {
				return c.work(ctx, assent.JoinedTx(ctx), local)
			}, assent.Shared("items")))
			_, err := s.Client.Enlist(ctx, tx.ID(), "call/token", price)
			if claimed := strings.Contains(fmt.Sprint(err), "STEP_CONFLICT"); claimed != c.write {
				t.Errorf("%s: the token is claimed: %t (error: %v)", name, claimed, err)
			}
			return done
		})
		wantError(t, err, done.Error())
	}
}
