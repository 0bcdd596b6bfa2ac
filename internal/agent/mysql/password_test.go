//go:build integration

package mysql

import (
	"log/slog"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
)

func TestNewConnectionsUseARotatedPassword(t *testing.T) {
	f := newFixture(t)
	f.exec(`CREATE USER rotated@'127.0.0.1' IDENTIFIED BY 'first'`, `GRANT SELECT ON *.* TO rotated@'127.0.0.1'`)
	defer f.exec(`DROP USER rotated@'127.0.0.1'`)
	dsn := func(password string) string { return "mysql://rotated:" + password + "@" + f.server.Address + "/mysql" }
	file, replace := dsntest.File(t, dsn("first"))
	config, err := (&Settings{Connection: agent.Connection{DSNFile: file}}).driverConfig("a", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	c, err := newConnector(config)
	if err != nil {
		t.Fatal(err)
	}
	f.exec(`ALTER USER rotated@'127.0.0.1' IDENTIFIED BY 'second'`)
	if _, err := c.Connect(t.Context()); err == nil {
		t.Fatal("the server accepts the old password")
	}
	replace(dsn("second"))
	conn, err := c.Connect(t.Context())
	if err != nil {
		t.Fatalf("with the new password: %v", err)
	}
	conn.Close()
}
