package console

import (
	"testing"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestOnlyAServiceWithoutAResponseIsUnresponsive(t *testing.T) {
	for cause, want := range map[failure.Cause]string{
		failure.NoResponse: "Unresponsive", failure.ErrorResponse: "Failing", failure.Unavailable: "Failing", "": "Failing",
		failure.Slow: "Not responding in time", failure.RateLimited: "Rate limited",
	} {
		row := serviceRow{Service: &wire.Service{Health: wire.ServiceHealth{Failures: 2, Cause: cause}}, finding: &findings.Brief{Kind: findings.ServiceSilent, Severity: findings.Critical}}
		if _, _, label := row.state(); label != want {
			t.Errorf("cause %q: label = %q, want %q", cause, label, want)
		}
	}
}
