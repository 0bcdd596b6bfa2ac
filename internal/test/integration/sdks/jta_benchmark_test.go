//go:build integration

package sdks

import (
	"flag"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

var shortJTA = flag.Bool("jta.short", false, "make BenchmarkJTA take a quick reading, without the clean-up of marks")

// BenchmarkJTA compares the Java SDK's transaction manager with Narayana. The script measures and prints the results,
// so run it with -v and -benchtime 1x, as `make bench-jta` does.
func BenchmarkJTA(b *testing.B) {
	settings := []string{"max_connections = 150", "shared_buffers = '128MB'", "autovacuum = on"} // the last two are the server's defaults
	env := []string{
		"ASSENT_BIN=" + binary(b),
		"ASSENT_TEST_DSN=" + pgtest.Start(b, settings...).DSN("postgres"),
		"ASSENT_TEST_SECOND_DSN=" + pgtest.Start(b, settings...).DSN("postgres"),
	}
	var args []string
	if *shortJTA {
		args = []string{"--short"}
	}
	for b.Loop() {
		runScript(b, "java", "bench-jta.sh", env, args...)
	}
	b.ReportMetric(0, "ns/op") // omits the script's duration, which means nothing
}
