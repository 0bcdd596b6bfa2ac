//go:build servers

package own

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

func (s *mysqlSystem) mysqlPools(t *testing.T) {
	config := mysql.NewConfig()
	config.User, config.Net, config.Addr, config.DBName, config.MultiStatements = "app", "tcp", s.mysql.Address, "shop", s.joins
	connector := testkit.Must(mysql.NewConnector(config))
	s.Service("wallet").Action("book")
	s.wrappedPools(t, connector)
	t.Run("plain", func(t *testing.T) { s.refusesSteps(t, s.shopThrough(t, connector)) })
}

// Without the procedure that counts steps, Check and each count fail with SQL that repairs the database.
func (s *mysqlSystem) missingProcedure(t *testing.T) {
	s.Service("purse")
	pay := func(d assent.OwnDatabase) error {
		_, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
			return tx.Own(ctx, d, func(ctx context.Context, local *sql.Tx) error {
				return errors.Join(tx.Defer(ctx, "purse", 30), statements(`DO 0`)(ctx, local))
			})
		})
		return err
	}
	const drop = `DROP PROCEDURE assent_v1_count_step`
	for _, damage := range [][]string{
		{drop},
		{drop, `CREATE DEFINER = gone PROCEDURE assent_v1_count_step(id VARBINARY(36), branch_number BIGINT) DO 0`},
		{
			`REVOKE EXECUTE ON shop.* FROM app`, `REVOKE EXECUTE ON PROCEDURE assent_v1_count_step FROM app`,
			`GRANT EXECUTE ON PROCEDURE assent_v1_begin_own TO app`, `GRANT EXECUTE ON PROCEDURE assent_v1_enter_own TO app`,
		},
	} {
		s.query(t, damage...)
		shop := s.open(t, func(c net.Conn) net.Conn { return c }) // a session keeps its privileges on a database
		_, err := s.own(t, shop, statements())
		testkit.NoError(t, err)
		wantError(t, pay(shop), "PROCEDURE_MISSING")
		err = shop.Check(t.Context())
		wantError(t, err, "PROCEDURE_MISSING")

		_, script, _ := strings.Cut(err.Error(), "\n")
		create := script[strings.Index(script, "CREATE"):strings.LastIndex(script, ";\n")]
		if !strings.Contains(sdksql.MySQL, create+"//") {
			t.Errorf("this is not the procedure of mysql.sql:\n%s", create)
		}
		s.query(t, strings.Split(strings.TrimSuffix(script, ";"), ";\n")...)
		testkit.NoError(t, shop.Check(t.Context()))
		testkit.NoError(t, pay(shop))
	}
	s.query(t, `GRANT EXECUTE ON shop.* TO app`)

	// An agent that may not create the procedure still serves the branches that do not need it.
	s.query(t, `CREATE DATABASE older`, `CREATE USER older`, `GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE, CREATE ON older.* TO older`,
		`GRANT XA_RECOVER_ADMIN ON *.* TO older`)
	_, procedures, _ := strings.Cut(sdksql.MySQL, "DELIMITER //\n")
	older := s.shop
	older.Service, older.DB = "older-db", s.mysql.Open(t, "older")
	for _, procedure := range strings.Split(procedures, "//\n")[:2] {
		_, err := older.DB.ExecContext(t.Context(), procedure)
		testkit.NoError(t, err)
	}
	older.MultiStatements = false
	s.startAgent(t, older, "mysql://older@"+s.mysql.Address+"/older")
	s.awaitAgent(t, older)
	wantError(t, older.Check(t.Context()), "PROCEDURE_MISSING")
}
