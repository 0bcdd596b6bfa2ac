//go:build !failpoints

// Package failpoint kills the process at a named point in the code, for crash tests. It is compiled out
// unless the build tag "failpoints" is set.
package failpoint

import (
	"io"
	"time"
)

// Enabled reports whether failpoints are compiled in.
const Enabled = false

// HashCheckEveryUs overrides the interval at which replicas compare their states. 0 means no override.
func HashCheckEveryUs() int64 { return 0 }

// ClockAhead returns how far this node's wall clock is ahead of the system clock.
func ClockAhead() time.Duration { return 0 }

// Here kills the process if the named point is armed and has been reached the configured number of times.
func Here(string) {}

// MisreadSnapshot plants a bug in the loading of a shard's snapshot.
func MisreadSnapshot(_ uint32, snapshot io.Reader) io.Reader { return snapshot }
