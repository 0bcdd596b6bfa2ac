// Package envfault has the faults that crash tests select with environment variables. Only a build with the tag
// "failpoints" may import it.
package envfault

import (
	"io"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/fault/failpoint"
)

type environmentFaults struct {
	point string
	left  atomic.Int64 // how many more times the point must be reached
}

// Read returns the faults that the environment selects.
//
// ASSENT_FAILPOINT=name@n arms one point. When it is reached for the n-th time, the process kills itself
// with SIGKILL, so that nothing is flushed or closed.
func Read() failpoint.Faults {
	point, n, _ := strings.Cut(os.Getenv("ASSENT_FAILPOINT"), "@")
	count, err := strconv.ParseInt(n, 10, 64)
	if err != nil {
		count = 1
	}
	faults := &environmentFaults{point: point}
	faults.left.Store(count)
	return faults
}

// HashCheckEveryUs returns ASSENT_HASH_CHECK_US, which overrides the interval at which replicas compare
// their states. 0 means no override.
func (*environmentFaults) HashCheckEveryUs() int64 {
	every, _ := strconv.ParseInt(os.Getenv("ASSENT_HASH_CHECK_US"), 10, 64) // 0 if unset
	return every
}

// ClockAhead returns how far this node's wall clock is ahead of the system clock. It reads the duration
// from the file named by ASSENT_CLOCK_AHEAD, so that a test can correct the clock while the node runs.
func (*environmentFaults) ClockAhead() time.Duration {
	path := os.Getenv("ASSENT_CLOCK_AHEAD")
	if path == "" {
		return 0
	}
	b, _ := os.ReadFile(path) //nolint:gosec // the test's own file; a missing file means no offset
	ahead, _ := time.ParseDuration(strings.TrimSpace(string(b)))
	return ahead
}

// Here kills the process if the named point is armed and has been reached the configured number of times.
func (f *environmentFaults) Here(point string) {
	if point == f.point && f.left.Add(-1) == 0 {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
}

// MisreadSnapshot plants a bug in the loading of a shard's snapshot. With ASSENT_MISREAD_<shard>=old:new, the node reads
// the text new wherever the snapshot has old. Both must have the same length.
func (*environmentFaults) MisreadSnapshot(shard uint32, snapshot io.Reader) io.Reader {
	old, misread, armed := strings.Cut(os.Getenv("ASSENT_MISREAD_"+strconv.Itoa(int(shard))), ":")
	if !armed {
		return snapshot
	}
	content, _ := io.ReadAll(snapshot) // the caller rejects a snapshot that ends early
	return strings.NewReader(strings.ReplaceAll(string(content), old, misread))
}
