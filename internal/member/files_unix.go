//go:build unix

package member

import (
	"math"
	"syscall"
)

// openFiles is the limit of this process; Go has raised it as far as it may.
func openFiles() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return math.MaxInt32
	}
	return int(min(r.Cur, math.MaxInt32))
}
