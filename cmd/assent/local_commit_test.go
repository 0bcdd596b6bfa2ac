package main

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestForgottenLocalCommitIsNotToBeUndone(t *testing.T) {
	var out strings.Builder
	pendingActionsText(&out, &rest.Transaction{Hazard: true, Abort: &rest.Abort{Reason: "RESTORED"}, Branches: []rest.Branch{
		{Service: "cards", Action: "charge", Hazard: "unknown"}, {Service: "shop", Action: "check", When: "check", Hazard: "unknown"},
	}})
	if got := strings.TrimSpace(out.String()); got != wire.LocalForgottenAdvice {
		t.Errorf("advice = %q", got)
	}
}
