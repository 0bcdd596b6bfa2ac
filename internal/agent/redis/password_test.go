//go:build integration

package redis

import (
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
)

func TestNewConnectionsUseARotatedPassword(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	admin := openOn(t, server)
	admin.do("ACL SETUSER rotated on >first ~* +@all")
	file, replace := dsntest.File(t, "redis://rotated:first@"+server.Address+"/1")
	f := open(t, settingsFor(&Settings{Connection: agent.Connection{DSNFile: file}}), nil)

	admin.do("ACL SETUSER rotated resetpass >second; CLIENT KILL USER rotated")
	replace("redis://rotated:second@" + server.Address + "/1")
	conn := f.db.client.Conn()
	defer conn.Close()
	if err := conn.Ping(t.Context()).Err(); err != nil {
		t.Errorf("with the new password: %v", err)
	}
}
