//go:build integration

package rabbitmq

import (
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
)

func TestNewConnectionsUseARotatedPassword(t *testing.T) {
	t.Parallel()
	v := newVhost(t, nil)
	server.AddUser(t, v.name, "first")
	server.Permit(t, v.name, v.name, ".*", ".*", ".*")
	dsn := func(password string) string {
		return "amqp://" + v.name + ":" + password + "@" + v.Address + "/" + v.name
	}
	file, replace := dsntest.File(t, dsn("first"))
	a, op := publishtest.Start(t, &Settings{Connection: agent.Connection{DSNFile: file}}), v.Operation(1)

	server.Eval(t, `ok = rabbit_auth_backend_internal:change_password(<<%[1]q>>, <<"second">>, <<"test">>), `+
		`rabbit_networking:close_all_user_connections(<<%[1]q>>, "rotated")`, v.name)
	publishtest.Poller.Eventually(t, func() error { return publishtest.Unavailable(a.Check(t.Context(), v.Operation(1))) })
	replace(dsn("second"))
	a.Deliver(t, op)
	v.holdsOnce(t, op)
}
