//go:build integration

package nats

import (
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/natstest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRestartCheckLogsInAgain(t *testing.T) {
	t.Parallel()
	const users = `authorization { users: [{user: app, password: first}] }`
	server := natstest.Start(t, users)
	a := publishtest.Start(t, &Settings{Connection: agent.Connection{DSN: "nats://app:first@" + server.Address}})
	dsntest.ExpectRestart(t, a.ActionResource, "")

	server.Kill()
	dsntest.ExpectRestart(t, a.ActionResource, dsntest.Inconclusive)

	testkit.NoError(t, server.Restart())
	testkit.NoError(t, server.Reload(`authorization { users: [{user: app, password: second}] }`))
	publishtest.Poller.Await(t, "the new password", func() bool { // the server reloads asynchronously
		return a.ActionResource.(agent.RestartChecker).CheckRestart(t.Context()) != nil
	})
	dsntest.ExpectRestart(t, a.ActionResource, "check the credentials")
}
