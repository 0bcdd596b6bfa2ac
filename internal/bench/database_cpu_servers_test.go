//go:build deep && linux

package bench

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

func TestDatabaseCPUFindsEachServersMainProcess(t *testing.T) {
	for agent, dsn := range map[string]string{
		"postgres": pgtest.Start(t).DSN("postgres"),
		"mysql":    mysqltest.Start(t, mysqltest.Options{}).DSN(""),
	} {
		var progress strings.Builder
		cpu := newDatabaseCPU(t.Context(), &Config{Agent: agent, DSNs: []string{dsn, dsn}}, &progress)
		if len(cpu.servers) != 2 || cpu.servers[0] != cpu.servers[1] {
			t.Fatalf("%s: two sessions led to the processes %v: %s", agent, cpu.servers, &progress)
		}
		if _, found := readDatabaseProcess(cpu.proc, cpu.servers[0]); !found {
			t.Errorf("%s: process %s is not an SQL server", agent, cpu.servers[0])
		}
	}
}
