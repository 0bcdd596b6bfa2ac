// Package failpoint marks the places where crash tests kill the process or plant a fault.
//
// The faults are in package envfault, which only the build tag "failpoints" links, so an ordinary build cannot trigger any.
// This package has no build tags, because Go would then compile all its importers a second time for those tests.
package failpoint

import (
	"io"
	"time"
)

// Faults implements the functions of this package that have the same names.
type Faults interface {
	HashCheckEveryUs() int64
	ClockAhead() time.Duration
	Here(point string)
	MisreadSnapshot(shard uint32, snapshot io.Reader) io.Reader
}

// faults is nil in an ordinary build.
var faults Faults

// Enable turns the failpoints on. It must be called from an init function, because reads are not synchronized.
func Enable(f Faults) { faults = f }

// Enabled reports whether Enable has been called.
func Enabled() bool { return faults != nil }

// HashCheckEveryUs overrides the interval at which replicas compare their states. 0 means no override.
func HashCheckEveryUs() int64 {
	if !Enabled() {
		return 0
	}
	return faults.HashCheckEveryUs()
}

// ClockAhead returns how far this node's wall clock is ahead of the system clock.
func ClockAhead() time.Duration {
	if !Enabled() {
		return 0
	}
	return faults.ClockAhead()
}

// Here kills the process if the named point is armed and has been reached the configured number of times.
func Here(point string) {
	if Enabled() {
		faults.Here(point)
	}
}

// MisreadSnapshot plants a bug in the loading of a shard's snapshot.
func MisreadSnapshot(shard uint32, snapshot io.Reader) io.Reader {
	if !Enabled() {
		return snapshot
	}
	return faults.MisreadSnapshot(shard, snapshot)
}
