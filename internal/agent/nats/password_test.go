//go:build integration

package nats

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/natstest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestNewConnectionsUseARotatedPassword(t *testing.T) {
	t.Parallel()
	users := func(password string) string {
		return fmt.Sprintf(`authorization { users: [{user: test, password: test}, {user: app, password: %s}] }`, password)
	}
	server := natstest.Start(t, users("first"))
	s := newStream(t, server, jetstream.StreamConfig{}, nats.UserInfo("test", "test"))
	file, replace := dsntest.File(t, "nats://app:first@"+server.Address)
	a, op := publishtest.Start(t, &Settings{Connection: agent.Connection{DSNFile: file}}), s.Operation(1)

	testkit.NoError(t, server.Reload(users("second")))
	publishtest.Poller.Eventually(t, func() error { return publishtest.Unavailable(a.Check(t.Context(), op)) })
	replace("nats://app:second@" + server.Address)
	a.Deliver(t, op)
	s.Audit(t, list(op))
}
