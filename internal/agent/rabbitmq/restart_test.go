//go:build integration

package rabbitmq

import (
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
)

func TestRestartCheckFindsWhatOpenConnectionsHide(t *testing.T) {
	t.Parallel()
	v := newVhost(t, nil)
	server.AddUser(t, v.name, "first")
	server.Permit(t, v.name, v.name, ".*", ".*", ".*")
	a := publishtest.Start(t, &Settings{Connection: agent.Connection{DSN: "amqp://" + v.name + ":first@" + v.Address + "/" + v.name}})
	dsntest.ExpectRestart(t, a.ActionResource, "")

	server.Eval(t, `ok = rabbit_vhost_limit:set(<<%q>>, [{<<"max-connections">>, 0}], <<"test">>)`, v.name)
	dsntest.ExpectRestart(t, a.ActionResource, dsntest.Inconclusive)

	server.Eval(t, `ok = rabbit_auth_backend_internal:change_password(<<%q>>, <<"second">>, <<"test">>)`, v.name)
	dsntest.ExpectRestart(t, a.ActionResource, "check the DSN's user and password")
}
