//go:build deep

package e2e

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

// BenchmarkCommand runs the command that follows the test's flags, and passes its output on. For each {postgres},
// {mysql}, {redis}, {kafka}, {nats} or {rabbitmq} in the arguments, it starts a server and substitutes its DSN.
// {mysql-8.4} is that version from `scripts/install-test-deps.sh servers`, with its default of a binary log, and with
// any flags in MYSQLD_FLAGS.
// This is how scripts/performance gets its servers. The default command measures two PostgreSQL agents.
func BenchmarkCommand(b *testing.B) {
	args := slices.Clone(flag.Args())
	if len(args) == 0 {
		args = []string{must(b, released), "bench", "--concurrency", "16", "--dsn", "{postgres}", "--dsn", "{postgres}"}
	}
	others := []benchServer{{"postgres", startBenchPostgres}, {"postgres-vacuumed", startVacuumedPostgres}, {"mysql-8.4", startBenchMySQL84}}
	for _, s := range slices.Concat(benchDatabases, benchBrokers, others) {
		for i, arg := range args {
			if before, after, ok := strings.Cut(arg, "{"+s.kind+"}"); ok {
				args[i] = before + s.start(b) + after
			}
		}
	}
	ctx, cancel := context.WithTimeout(b.Context(), 20*time.Minute) // the comparison with Narayana takes ten
	defer cancel()
	for b.Loop() {
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Stdout, cmd.Stderr, cmd.WaitDelay = os.Stdout, os.Stderr, 30*time.Second
		cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // lets it clean up
		if err := cmd.Run(); err != nil {
			b.Fatalf("%v: %v", args, err)
		}
	}
}

// startVacuumedPostgres keeps the server's own defaults for vacuuming and memory, which matter in a run of many minutes.
func startVacuumedPostgres(t testing.TB) string {
	return pgtest.Start(t, "max_connections = 250", "shared_buffers = '128MB'", "autovacuum = on").DSN("postgres")
}

func startBenchMySQL84(t testing.TB) string {
	installation, err := filepath.Abs("../../../bin/servers/mysql-8.4")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(mysqltest.InstallationVariable, installation)
	return "mysql://root@" + mysqltest.Start(t, mysqltest.Options{Binlog: true, Flags: strings.Fields(os.Getenv("MYSQLD_FLAGS"))}).Address
}
