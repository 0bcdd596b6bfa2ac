//go:build servers

package own

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A procedure's handler hides the error of a statement that only an XA transaction rejects. The branch must not commit
// without the write that a plain transaction would have made.
func (s *mysqlSystem) swallowedRejections(t *testing.T) {
	s.query(t, `CREATE DATABASE billing`, `CREATE TABLE billing.scratch (n int)`, `GRANT EXECUTE ON billing.* TO app`)
	defer s.query(t, `DROP DATABASE billing`)
	for i, statement := range []string{
		"START TRANSACTION", "COMMIT", "ROLLBACK", "TRUNCATE scratch", "CREATE TEMPORARY TABLE t (n int)", "DROP TABLE IF EXISTS t",
		"ALTER TABLE scratch ADD m int", "ANALYZE TABLE scratch", "DO 0",
	} {
		order := fmt.Sprint("procedure ", i)
		s.query(t, fmt.Sprintf(`CREATE PROCEDURE billing.p%d() BEGIN DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN END; %s; %s; END`,
			i, statement, strings.Replace(insertOrder(order+" is paid"), "orders", "shop.orders", 1)))
		shop := s.open(t, func(c net.Conn) net.Conn { return c }) // this pool has not looked for procedures yet
		id, err := s.own(t, shop, statements(insertOrder(order), fmt.Sprintf(`CALL billing.p%d()`, i)))
		if statement == "DO 0" {
			testkit.NoError(t, err)
			s.wantOrders(t, id, order, 2)
			continue
		}
		wantError(t, err, "which an XA transaction rejects")
		s.wantOrders(t, id, order, 0)
	}

	// The counters can also fall.
	id, err := s.own(t, s.open(t, func(c net.Conn) net.Conn { return c }), func(ctx context.Context, local *sql.Tx) error {
		s.query(t, `FLUSH STATUS`)
		return statements(insertOrder("flushed"))(ctx, local)
	})
	testkit.NoError(t, err)
	s.wantOrders(t, id, "flushed", 1)
}
