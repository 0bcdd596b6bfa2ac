package main

import (
	"os"
	"runtime"
)

// fewCores is the size of a machine up to which one idle core shows in the throughput.
const fewCores = 4

// threadsFor is GOMAXPROCS for a node, given Go's choice and the machine's cores. A thread that waits
// for the log's sync counts as running until the runtime notices, and a core idles meanwhile: so one more.
// Where Go has chosen less than the cores, a container's quota is the limit, and Go keeps following it.
func threadsFor(chosen, cores int) int {
	if chosen == cores && cores <= fewCores {
		return cores + 1
	}
	return chosen
}

// addSyncThread applies threadsFor, unless the environment sets GOMAXPROCS.
func addSyncThread() {
	chosen := runtime.GOMAXPROCS(0)
	if want := threadsFor(chosen, runtime.NumCPU()); want != chosen && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(want)
	}
}
