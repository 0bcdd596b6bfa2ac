package dsntest

import (
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
)

// Inconclusive stands for an agent.UnreachableError in ExpectRestart.
const Inconclusive = "inconclusive"

// ExpectRestart runs a backend's restart check. want is "" for success, Inconclusive, or a part of a definite error.
func ExpectRestart(t testing.TB, backend any, want string) {
	t.Helper()
	err := backend.(agent.RestartChecker).CheckRestart(t.Context())
	got := ""
	if errors.As(err, new(*agent.UnreachableError)) {
		got = Inconclusive
	} else if err != nil {
		got = err.Error()
	}
	if !strings.Contains(got, want) || want == "" && err != nil {
		t.Errorf("the restart check returned %q (%v), want %q", got, err, want)
	}
}
