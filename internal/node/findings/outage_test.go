package findings

import (
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestUnavailableInstanceIsReportedSoonerThanADeadOne(t *testing.T) {
	s := &Snapshot{At: time.Now()}
	for lastError, reported := range map[string]bool{rm.Outage("cannot reach Kafka").Reason: true, "connection refused": false} {
		v := &wire.Service{Instances: []wire.Instance{{Name: "a", Health: wire.InstanceHealth{FailingSince: s.At.Add(-time.Minute), LastError: lastError}}, {Name: "b"}}}
		if found := s.instancesFailing(v); len(found) == 1 != reported || reported && found[0].LastError != lastError {
			t.Errorf("%q: findings = %+v, want reported = %t", lastError, found, reported)
		}
	}
}

func TestUnavailableServiceIsReportedWithItsCause(t *testing.T) {
	w := calm()
	lastError := rm.Outage("the server has appendfsync everysec").Reason
	w.a.Health = wire.ServiceHealth{Failures: minFailures, FailingSince: time.Now(), LastError: lastError, Cause: wire.ParseCause(lastError)}
	f := (&Snapshot{At: time.Now()}).failing(ServiceSilent, &w.a, &waits{})
	if f.LastError != lastError || !strings.Contains(f.Cause, "unable to use its server") {
		t.Errorf("finding = %+v, want an outage that quotes %q", f, lastError)
	}
}
