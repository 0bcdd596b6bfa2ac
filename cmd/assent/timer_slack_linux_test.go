package main

import (
	"syscall"
	"testing"
	"time"
)

func TestTimerSlackIsRaisedInBuildsWithoutCgo(t *testing.T) {
	current := func() time.Duration {
		slack, _, _ := syscall.Syscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
		return time.Duration(slack)
	}
	want := timerSlack
	if _, _, errno := syscall.AllThreadsSyscall(syscall.SYS_GETPID, 0, 0, 0); errno == syscall.ENOTSUP {
		want = current()
	}
	raiseTimerSlack()
	if got := current(); got != want {
		t.Errorf("the slack is %v, want %v", got, want)
	}
}
