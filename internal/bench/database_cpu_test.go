package bench

import (
	"testing"
	"testing/fstest"
)

func TestDatabaseCPUCountsOnlyServersAndTheirChildren(t *testing.T) {
	stat := func(name, ticks string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("7 (" + name + ") S 1 7 7 0 -1 4194560 900 900 900 900 " + ticks + " 20 0 1\n")}
	}
	proc := fstest.MapFS{
		"7/stat":  stat("postgres", "1 2 3 4"),
		"8/stat":  stat("mariadbd", "10 20 0 0"),
		"9/stat":  stat("assent", "500 500 0 0"),
		"10/stat": stat("postgres tool", "500 500 0 0"),
	}
	if got, err := databaseCPUUs(proc); got != 400_000 || err != nil {
		t.Errorf("got %v µs, %v; want 40 ticks", got, err)
	}
}
