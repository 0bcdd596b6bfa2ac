//go:build linux && deploy

package compose

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestOptionalAgentsHaveValidFlagsAndTokens(t *testing.T) {
	deploytest.OnNetwork(t, func(n *deploytest.Network) {
		e := newEngine(t, n)
		const host = "host.docker.internal"
		n.Host("redis", host).Start(standIn(t, "/data", 999, installed(t, "/usr/bin/redis-server", "redis-server"),
			"--dir", "/data", "--protected-mode", "no", "--appendonly", "yes", "--appendfsync", "always"))
		e.project.Services["redis-agent"].Environment["ASSENT_AGENT_DSN"] = new("redis://" + host + ":6379")
		e.start("redis-agent")
		e.awaitHealth("redis-agent")
		if out := testkit.Must(e.run("assent", documented(t, "assent")[1]...)); !strings.Contains(out, `{"value":"1"}`) {
			t.Errorf("the transaction printed:\n%s", out)
		}

		// The others have no server here. Their flags must be valid, and their tokens accepted.
		for _, kind := range []string{"mysql", "kafka", "nats", "rabbitmq"} {
			name := kind + "-agent"
			if out, err := e.run(name, slices.Clone(e.project.Services[name].Command)...); err == nil || !strings.Contains(out, "no server specified") {
				t.Errorf("%s without a DSN: %v\n%s", name, err, out)
			}
			c := e.container(name, nil)
			c.Command = e.project.Services[name].HealthCheck.Test[1:]
			if out, err := n.Host(name).Run(c); err == nil || !strings.Contains(out, "NOT_FOUND") {
				t.Errorf("the health check of %s before it has registered: %v\n%s", name, err, out)
			}
		}
	})
}
