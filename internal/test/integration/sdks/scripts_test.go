//go:build integration

package sdks

import (
	"flag"
	"os"
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/rabbittest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var memoryTransactions = flag.Int("sdk.memory", 0, "make BenchmarkSDK measure the heap over this many transactions")

// scriptEnv starts a PostgreSQL server, and returns the variables that test.sh and bench.sh expect.
func scriptEnv(t testing.TB) []string {
	t.Helper()
	server := pgtest.Start(t, "max_connections = 300")
	return []string{"ASSENT_BIN=" + binary(t), "ASSENT_TEST_DSN=" + server.DSN("postgres")}
}

// testEnv is scriptEnv with the servers on which own branches cannot work.
func testEnv(t *testing.T) []string {
	unprepared := pgtest.Start(t, "max_prepared_transactions = 0")
	env := append(scriptEnv(t), "ASSENT_TEST_UNPREPARED_DSN="+unprepared.DSN("postgres"))
	env = append(env, testkit.MatrixVariable+"="+os.Getenv(testkit.MatrixVariable))
	return append(env, "ASSENT_TEST_MARIADB_DSN="+emptyDatabase(t, mysqltest.Start(t, mysqltest.Options{})))
}

// emptyDatabase returns the mysql:// URL of a new database.
func emptyDatabase(t *testing.T, server *mysqltest.Server) string {
	return "mysql://root@" + server.Address + "/" + server.Database(t)
}

// TestSDK runs each SDK's linters, its tests, the conformance suites and its guide's example.
func TestSDK(t *testing.T) {
	for _, language := range languages {
		t.Run(language, func(t *testing.T) {
			t.Parallel() // much of the time goes to downloads and to the timeouts of conformance cases
			if language != "java" || os.Getenv(testkit.MatrixVariable) != "whole" {
				runScript(t, language, "test.sh", testEnv(t))
				return
			}
			broker := "ASSENT_TEST_RABBITMQ_URL=" + rabbittest.Start(t).URL("%2F")
			runScript(t, language, "test.sh", append(testEnv(t), broker))
			runScript(t, language, "test.sh", append(testEnv(t), broker), "--boot3")
		})
	}
}

// BenchmarkSDK compares each SDK with hand-written HTTP calls. The scripts measure and print the results, so
// run it with -v and -benchtime 1x, as `make bench-sdks` does.
func BenchmarkSDK(b *testing.B) {
	var args []string
	if *memoryTransactions > 0 {
		args = []string{"--memory", strconv.Itoa(*memoryTransactions)}
	}
	for _, language := range languages {
		b.Run(language, func(b *testing.B) {
			env := scriptEnv(b)
			for b.Loop() {
				runScript(b, language, "bench.sh", env, args...)
			}
			b.ReportMetric(0, "ns/op") // omits the script's duration, which means nothing
		})
	}
}
