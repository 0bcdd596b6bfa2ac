package server

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/time/rate"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

func TestAuditLogRecordsChangesAndRejections(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	strangers := s.audit.rejections[reason.Unauthenticated]
	strangers.Limiter = rate.NewLimiter(0, 1)
	for range 5 {
		s.expect(t, 200, "operate", "GET /v1/locks", "")
		if got := s.expect(t, 401, "", "GET /v1/locks", "", "Authorization", "Bearer "+canary); strings.Contains(got, canary) {
			t.Errorf("the token is quoted: %s", got)
		}
	}
	s.expect(t, 403, "operate", "GET /v1/backup", "")
	s.expect(t, 200, "operate", "POST /v1/cluster/nodes/n2:drain", "", rest.ReasonHeader, "new%20disk")
	s.expect(t, 404, "operate", "POST /v1/cluster/nodes/n9:undrain", "")
	strangers.SetLimit(rate.Inf)
	s.expect(t, 401, "", "GET /metrics", "")

	var got []string
	for line := range strings.Lines(s.lines.String()) {
		var l struct {
			Event, Identity, Method, Target, Reason, Code string
			Omitted                                       int
		}
		if err := json.Unmarshal([]byte(line), &l); err != nil || strings.Contains(line, canary) || strings.Contains(line, "assent_") {
			t.Errorf("%s: %v", line, err)
		}
		got = append(got, strings.Join(strings.Fields(fmt.Sprint(l)), " "))
	}
	want := []string{
		"{login operate ListLocks 0}",
		"{refusal ListLocks UNAUTHENTICATED 0}",
		"{refusal operate Backup PERMISSION_DENIED 0}",
		"{action operate DrainNode n2 new disk OK 0}",
		"{action operate UndrainNode n9 UNKNOWN_MEMBER 0}",
		"{refusal Metrics UNAUTHENTICATED 4}",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestAuditLogEscapesBidirectionalControls(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	s.expect(t, 200, "operate", "POST "+someTransaction+"/resolve", `{"note":"paid \u202eback"}`)
	if got := strings.ToLower(s.lines.String()); strings.Contains(got, "\u202e") || !strings.Contains(got, `paid \u202eback`) {
		t.Errorf("%q", got)
	}
}

func TestAuditLogShowsThatAKeyWasFreed(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	const resolve = "POST " + someTransaction + "/resolve"
	s.expect(t, 403, "shop", resolve, `{"note":"n","no_effect":true}`)
	s.expect(t, 400, "operate", resolve, `{"note":"n","no_effect":true,"after_commit":"run"}`)
	s.expect(t, 200, "operate", resolve, `{"note":"n"}`)
	s.expect(t, 200, "operate", resolve, `{"note":"n","no_effect":true}`)
	if got := s.lines.String(); strings.Count(got, `"no_effect":true`) != 1 {
		t.Errorf("want one line with no_effect:\n%s", got)
	}
}
