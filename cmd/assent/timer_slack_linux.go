package main

import (
	"syscall"
	"time"
)

// timerSlack is the longest that Linux may extend a sleep. Its default is 50 µs.
const timerSlack = 500 * time.Microsecond

// raiseTimerSlack saves CPU time at low load, when Go's scheduler polls with sleeps of a few microseconds.
// The network and the disk still wake a thread at once. Later threads inherit the setting.
func raiseTimerSlack() {
	// The call fails in a build with cgo, which then works as well with the default.
	_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(timerSlack), 0)
}
