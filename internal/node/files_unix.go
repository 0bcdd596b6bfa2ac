//go:build unix

package node

import (
	"math"
	"syscall"
)

// openFiles returns the process's open file limit, which Go has already raised as far as allowed.
func openFiles() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return math.MaxInt32
	}
	return int(min(r.Cur, math.MaxInt32))
}
