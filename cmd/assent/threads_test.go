package main

import (
	"runtime"
	"strconv"
	"testing"
)

func TestOnlySmallMachinesGetAnExtraThread(t *testing.T) {
	for name, c := range map[string]struct{ chosen, cores, want int }{
		"small machine": {2, 2, 3},
		"added already": {3, 2, 3},
		"under a quota": {2, 4, 2},
		"large machine": {16, 16, 16},
	} {
		if got := threadsFor(c.chosen, c.cores); got != c.want {
			t.Errorf("%s: %d threads, want %d", name, got, c.want)
		}
	}
}

func TestGOMAXPROCSOverridesTheExtraThread(t *testing.T) {
	cores, before := runtime.NumCPU(), runtime.GOMAXPROCS(0)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
	for env, want := range map[string]int{"": threadsFor(cores, cores), strconv.Itoa(cores): cores} {
		t.Setenv("GOMAXPROCS", env)
		runtime.GOMAXPROCS(cores)
		addSyncThread()
		if got := runtime.GOMAXPROCS(0); got != want {
			t.Errorf("GOMAXPROCS=%q: %d threads, want %d", env, got, want)
		}
	}
}
