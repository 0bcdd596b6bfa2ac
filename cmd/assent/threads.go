package main

import (
	"os"
	"runtime"
)

// fewCores is the largest number of cores at which one idle core noticeably reduces throughput.
const fewCores = 4

// threadsFor returns GOMAXPROCS for a node, given Go's default and the number of cores.
//
// A thread that blocks in the log's fsync counts as running until the runtime notices, which leaves a core
// idle. Small machines therefore get one extra thread. If Go's default is below the number of cores, a
// container's CPU quota applies; the default is then kept, so that Go continues to track the quota.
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
		// With more slack, the runtime notices a blocked thread later. The extra thread makes up for that.
		raiseTimerSlack()
	}
}
