package findings

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestAdviceAboutAgentsNeedsAServiceThatMayHaveOne(t *testing.T) {
	for identity, want := range map[string]bool{"": false, "5c1f": true} {
		w := calm()
		w.a.Identity = identity
		w.a.Instances = []wire.Instance{{
			Name: "one", Address: "http://127.0.0.1:1/commit", Health: wire.InstanceHealth{FailingSince: ago(time.Hour), Confirmed: true},
		}}
		s := &Snapshot{At: time.Now(), Services: []wire.Service{w.a}}
		all := append(s.instancesFailing(&w.a), s.orphans("a", &wire.Vitals{}))
		w.silent(time.Hour)
		for _, f := range append(all, s.failing(ServiceSilent, &w.a, &waits{})) {
			if strings.Contains(fmt.Sprint(f.Remedies), "agent") != want {
				t.Errorf("%s with the identity %q: %v", f.Kind, identity, f.Remedies)
			}
		}
	}
}
