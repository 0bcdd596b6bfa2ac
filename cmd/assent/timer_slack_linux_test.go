package main

import (
	"runtime"
	"syscall"
	"testing"
	"time"
)

func TestTimerSlackComesWithTheExtraThread(t *testing.T) {
	current := func() time.Duration {
		slack, _, _ := syscall.Syscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
		return time.Duration(slack)
	}
	cores, before := runtime.NumCPU(), runtime.GOMAXPROCS(0)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
	want := timerSlack
	_, _, errno := syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(50*time.Microsecond), 0)
	if usesCgo := errno == syscall.ENOTSUP; usesCgo || cores > fewCores {
		want = current()
	}
	t.Setenv("GOMAXPROCS", "")
	runtime.GOMAXPROCS(cores)
	addSyncThread()
	if got := current(); got != want {
		t.Errorf("the slack is %v, want %v", got, want)
	}
}
