package findings

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestAdviceForAFailingServiceMindsItsReservations(t *testing.T) {
	for name, health := range map[string]wire.ServiceHealth{
		"the agent is down":     {InDoubt: 1, LastError: "connection refused"},
		"the branch is settled": {LastError: "status 500: the confirm of debit failed"},
	} {
		f := new(Snapshot).failing(ServiceSilent, &wire.Service{ServiceSpec: wire.ServiceSpec{Identity: "5c1f"}, Health: health}, &waits{})
		if last := f.Remedies[len(f.Remedies)-1]; !strings.Contains(last.Advice+last.Command, "discard") {
			t.Errorf("%s: the last remedy is %+v, want one that names the discard", name, last)
		}
	}
}
