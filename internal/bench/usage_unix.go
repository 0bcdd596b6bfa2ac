//go:build unix

package bench

import "syscall"

// ownCPUUs returns the CPU time of this process in microseconds. It is more precise than cpuUs.
func ownCPUUs() (float64, error) {
	var self syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &self)
	return float64(self.Utime.Nano()+self.Stime.Nano()) / 1000, err
}
