//go:build integration

package mysql

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRestartCheckFindsWhatOpenConnectionsHide(t *testing.T) {
	f := newFixture(t)
	a := f.open(withOperations(t, `
operations:
  a_mark: {statements: [{sql: "UPDATE effect SET marker = ''"}]}
  empty: {statements: [{sql: "UPDATE account SET balance = 0"}]}
`))
	user := "ALTER USER " + f.name
	for _, tc := range []struct{ change, undo, want string }{
		{"RENAME TABLE account TO old", "RENAME TABLE old TO account", "operation empty"},
		{user + " ACCOUNT LOCK", user + " ACCOUNT UNLOCK", "locked"},
		{user + " IDENTIFIED BY 'other'", user + " IDENTIFIED BY 's3cret'", "Access denied"},
		{"REVOKE SELECT ON " + f.name + ".* FROM " + f.name, "GRANT SELECT ON " + f.name + ".* TO " + f.name, "assent_cluster"},
	} {
		f.exec(tc.change)
		dsntest.ExpectRestart(t, a, tc.want)
		f.exec(tc.undo)
	}

	f.exec(user + " WITH MAX_USER_CONNECTIONS 1")
	counted, _ := a.connector.Connect(t.Context()) // MariaDB does not count the connections from before the limit
	dsntest.ExpectRestart(t, a, dsntest.Inconclusive)
	if counted != nil {
		counted.Close()
	}
	f.exec(user + " WITH MAX_USER_CONNECTIONS 0")

	migration := testkit.Value(f.root.Conn(t.Context()))(t)
	defer migration.Close()
	testkit.Value(migration.ExecContext(t.Context(), "LOCK TABLES effect WRITE"))(t)
	dsntest.ExpectRestart(t, a, "")
	testkit.Value(migration.ExecContext(t.Context(), "UNLOCK TABLES"))(t)
	f.expect("SELECT sum(balance) FROM account", "400")
}
