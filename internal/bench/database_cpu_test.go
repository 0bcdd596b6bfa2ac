//go:build deep

package bench

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestDatabaseCPUCountsOnlyServersAndTheirChildren(t *testing.T) {
	stat := func(name, parent, ticks string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("7 (" + name + ") S " + parent + " 7 7 0 -1 4194560 900 900 900 900 " + ticks + " 20 0 1\n")}
	}
	proc := fstest.MapFS{
		"7/stat":  stat("postgres", "1", "1 2 3 4"),
		"8/stat":  stat("mariadbd", "1", "10 20 0 0"),
		"9/stat":  stat("assent", "1", "500 500 0 0"),
		"10/stat": stat("postgres tool", "1", "500 500 0 0"),
		"11/stat": stat("postgres", "7", "100 0 0 0"),
		"12/stat": stat("postgres", "1", "1000 0 0 0"),
	}
	for ticks, servers := range map[float64][]string{
		30:                   {"8"},
		10 + 100:             {"7", "7"}, // two DSNs of one server
		10 + 100 + 30:        {"7", "8"},
		10 + 100 + 30 + 1000: nil,
	} {
		if got, err := (databaseCPU{proc, servers}).usedUs(); got != ticks*10_000 || err != nil {
			t.Errorf("servers %v: got %v µs, %v; want %v ticks", servers, got, err, ticks)
		}
	}
}

func TestDatabaseCPUReportsItsFallback(t *testing.T) {
	for agent := range shopEngines {
		var progress strings.Builder
		cpu := newDatabaseCPU(t.Context(), &Config{Agent: agent, DSNs: []string{"not a DSN"}}, &progress)
		if cpu.servers != nil || !strings.Contains(progress.String(), "every SQL server") {
			t.Errorf("%s: found %v, and printed %q", agent, cpu.servers, &progress)
		}
	}
}
