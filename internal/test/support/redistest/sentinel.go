package redistest

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// StartSentinel starts a Sentinel that monitors primary under the given name, with a quorum of one, and returns a
// client for it. The Sentinel is killed when the test ends.
func StartSentinel(t testing.TB, name string, primary *Server) *redis.SentinelClient {
	t.Helper()
	program := testkit.Value(Program())(t)
	server := testkit.Value(localserver.NewRedis(localserver.Options{Location: program}))(t)
	t.Cleanup(server.Close)
	monitor := "sentinel monitor " + name + " " + strings.Replace(primary.Address, ":", " ", 1) + " 1\n"
	testkit.NoError(t, server.WriteFile("sentinel.conf", []byte(monitor)))
	server.Command = []string{program, server.Path("sentinel.conf"), "--sentinel", "--bind", "127.0.0.1", "--port", server.Port()}
	testkit.NoError(t, server.Start(t.Context(), localserver.Listening(server.Address)))
	client := redis.NewSentinelClient(&redis.Options{Addr: server.Address, Protocol: 2, MaxRetries: -1, ReadTimeout: -1})
	t.Cleanup(func() { _ = client.Close() })
	return client
}
