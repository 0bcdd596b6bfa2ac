//go:build servers

package sdks

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// TestMySQLJava runs the tests of the starter and of the JTA manager's XA branches, and the own-branch cases with JDBC, JPA,
// MyBatis and JdbcTemplate.
func TestMySQLJava(t *testing.T) {
	env := []string{
		"ASSENT_BIN=" + binary(t),
		"ASSENT_TEST_DSN=" + emptyDatabase(t, mysqltest.Start(t, mysqltest.Options{})),
		"ASSENT_TEST_OTHER_MYSQL_DSN=" + emptyDatabase(t, mysqltest.Start(t, mysqltest.Options{Binlog: true})),
		"ASSENT_TEST_POSTGRES_DSN=" + pgtest.Start(t).DSN("postgres"),
	}
	t.Setenv(mysqltest.InstallationVariable, "") // the system's server is MariaDB
	env = append(env, "ASSENT_TEST_MARIADB_DSN="+emptyDatabase(t, mysqltest.Start(t, mysqltest.Options{})))
	runScript(t, "java", "test.sh", env, "--mysql")
}

const applyOperation = `operations:
  apply:
    params: {transfer: string, account: integer, amount: integer}
    locks: ["account/{account}"]
    statements:
      - {sql: "UPDATE account SET balance = balance + ? WHERE id = ?", args: [amount, account], expect: {rows: 1}}
      - {sql: "INSERT INTO entry VALUES (?, 'operation', ?)", args: [transfer, amount]}
`

// TestMySQLTransfer is TestTransfer for three Spring services, whose databases share a server. Their agents
// serve the deferred operations.
func TestMySQLTransfer(t *testing.T) {
	runScript(t, "java", "relay.sh", nil, "--build")
	s, dir := startSystem(t, nil), t.TempDir()
	server := s.startMySQL(t, mysqltest.Options{Binlog: true})
	operations := filepath.Join(dir, "operations.yaml")
	testkit.NoError(t, os.WriteFile(operations, []byte(applyOperation), 0o600))
	for _, service := range []struct{ name, framework string }{{"order", "jpa"}, {"stock", "mybatis"}, {"account", "template"}} {
		database := createMySQLBank(t, server)
		s.startAgent(t, dir, service.name, server.DSN(database), "mysql", "--operations", operations, "--isolation", "read committed")
		url := s.startRelay(t, dir, service.name, &localserver.Process{
			Command: []string{scriptPath(t, "java", "relay.sh"), "--spring", service.framework},
			Env:     []string{"SPRING_DATASOURCE_URL=jdbc:mysql://root@" + server.Address + "/" + database},
		})
		s.slowStarters = append(s.slowStarters, "relay "+service.name)
		s.sites = append(s.sites, &site{name: service.name, url: url, participant: service.name + "-db", read: func(ctx context.Context, t *testing.T) ledger {
			return readMySQL(ctx, t, server, database, service.name)
		}})
	}
	transfers := auditUnderKills(t, s)

	t.Run("the audit finds planted faults", func(t *testing.T) {
		database := server.Database(t, createAccount, `XA START 'planted'`, `INSERT INTO account VALUES (1, 1)`, `XA END 'planted'`, `XA PREPARE 'planted'`)
		open, err := server.Open(t, database).BeginTx(t.Context(), nil)
		testkit.NoError(t, err)
		_, err = open.Exec(`INSERT INTO account VALUES (2, 2)`)
		testkit.NoError(t, err)
		snap := s.snapshot(t, transfers)
		wantProblem(t, snap, "order still has prepared transactions: [planted]")
		wantProblem(t, snap, "open transactions")
	})
}
