//go:build integration

package replog

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Open returns the error of whichever write fails, and a later start succeeds.
func TestOpenReturnsWriteErrorsAndCanBeRetried(t *testing.T) {
	for _, existing := range []bool{false, true} {
		failures := 0
		for at := 1; ; at += 3 {
			dir := filepath.Join(t.TempDir(), "data")
			if existing {
				dir = made(t, 3)
			}
			cmd := exec.Command(os.Args[0])
			cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d:%s", failVariable, at, dir))
			out, err := cmd.CombinedOutput()
			var exit *exec.ExitError
			if errors.As(err, &exit) && exit.ExitCode() == 2 {
				break
			}
			if err != nil {
				t.Fatalf("change %d: %v\n%s", at, err, out)
			}
			failures++
			m := newRecorder()
			l := open(t, config(dir, m))
			lead(t, l.Group(0))
			mustPropose(t, l.Group(0), "x")
			if got := len(m.stream()); got != 1 && got != 4 {
				t.Errorf("change %d: %d entries", at, got)
			}
			closeLog(t, l)
		}
		if failures < 5 {
			t.Errorf("only %d changes were hit", failures)
		}
	}
}
