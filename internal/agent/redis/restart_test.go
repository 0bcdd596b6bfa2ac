//go:build integration

package redis

import (
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
)

func TestRestartCheckFindsWhatOpenConnectionsHide(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	admin := openOn(t, server)
	admin.do("ACL SETUSER app on >first ~* +@all")
	f := open(t, settingsFor(&Settings{Connection: agent.Connection{DSN: "redis://app:first@" + server.Address + "/1"}}), nil)
	for _, tc := range []struct{ change, undo, want string }{
		{"ACL SETUSER app off", "ACL SETUSER app on", "rejected the user name"},
		{"ACL SETUSER app -hdel", "ACL SETUSER app +hdel", "+hdel"},
		{"CONFIG SET maxmemory-policy allkeys-lru", "CONFIG SET maxmemory-policy noeviction", "maxmemory-policy"},
		{"CONFIG SET maxclients 1", "CONFIG SET maxclients 100", dsntest.Inconclusive},
	} {
		admin.do(tc.change)
		dsntest.ExpectRestart(t, f.db, tc.want)
		admin.do(tc.undo)
	}
	dsntest.ExpectRestart(t, f.db, "")
	server.Kill()
	dsntest.ExpectRestart(t, f.db, dsntest.Inconclusive)
}
