package console

import (
	"testing"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestOnlyAServiceWithoutAResponseIsUnresponsive(t *testing.T) {
	for cause, want := range map[string]string{
		rm.NoResponse: "Unresponsive", rm.ErrorResponse: "Failing", rm.Unavailable: "Failing", "": "Failing", rm.Slow: "Slow", rm.RateLimited: "Rate limited",
	} {
		row := serviceRow{&wire.Service{Health: wire.ServiceHealth{Failures: 2, Cause: cause}}, &findings.Brief{Kind: findings.ServiceSilent, Severity: findings.Critical}}
		if _, _, label := row.state(); label != want {
			t.Errorf("cause %q: label = %q, want %q", cause, label, want)
		}
	}
}
