package logging

import (
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestOnlyLastingFailuresAreWarnings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var s Streak
		var logged testkit.LogBuffer
		log := slog.New(slog.NewTextHandler(&logged, nil))
		for _, step := range []struct {
			what     string
			after    time.Duration
			err      error
			warnings int
		}{
			{"the first failure", 0, io.EOF, 0},
			{"a success", Grace, nil, 0},
			{"a new failure", Grace, io.EOF, 0},
			{"a lasting failure", Grace, io.EOF, 1},
			{"the next attempt", time.Second, io.EOF, 1},
			{"the reminder", repeatInterval, io.EOF, 2},
		} {
			time.Sleep(step.after)
			s.Report(log, step.err, "cannot refresh")
			if got := len(logged.Lines("WARN", "error=EOF")); got != step.warnings {
				t.Fatalf("%s: %d warnings, want %d", step.what, got, step.warnings)
			}
		}
	})
}

func TestAConfiguredLoggerIsNeverReplaced(t *testing.T) {
	if silent := slog.New(slog.DiscardHandler); OrDefault(silent) != silent || OrDefault(Unset) != slog.Default() {
		t.Error("only Unset may fall back to the default logger")
	}
}
