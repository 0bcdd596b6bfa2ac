package agent

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestIdenticalErrorsAreLoggedAFewTimesAMinute(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := slog.New(limitRepeats(slog.NewTextHandler(&out, nil))).With("service", "bank")
		for n := range 61 {
			log.Error("call failed", "branch", "stuck")
			log.Error("call failed", "branch", n)
			log.Info("registered")
			time.Sleep(time.Second)
		}
		for text, want := range map[string]int{
			"branch=stuck": maxRepeats + 1, "branch=stuck repeats_omitted=57": 1, "call failed": 61 + maxRepeats + 1, "registered": 61,
		} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%d lines have %q, want %d", got, text, want)
			}
		}
	})
}
