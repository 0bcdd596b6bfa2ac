//go:build unix

package bench

import "syscall"

// ownCPUUs is the processor time of this process, more exactly than cpuUs has it.
func ownCPUUs() (float64, error) {
	var self syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &self)
	return float64(self.Utime.Nano()+self.Stime.Nano()) / 1000, err
}
