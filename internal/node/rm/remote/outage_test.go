package remote

import (
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
)

func TestOutageIsReadFromA503(t *testing.T) {
	long := strings.Repeat("x", 2*maxExcerptBytes) + " appendfsync"
	cl := newClient(t, Config{})
	for _, c := range []struct {
		status int
		body   string
		want   string // in the reason of an outage; empty for any other failure
	}{
		{http.StatusServiceUnavailable, `{"error":"` + long + `","unavailable":true}`, long},
		{http.StatusServiceUnavailable, `{"unavailable":true,"error":7}`, "no reason"},
		{http.StatusServiceUnavailable, `{"error":"busy"}`, ""},
		{http.StatusServiceUnavailable, `{"unavailable":"true"}`, ""},
		{http.StatusServiceUnavailable, `, the service is unavailable: `, ""},
		{http.StatusInternalServerError, `{"unavailable":true}`, ""},
	} {
		e := (&address{url: responding(t, c.status, c.body)}).endpoint()
		for _, phase := range []rm.Phase{rm.Prepare, rm.Execute, rm.Commit, rm.Status, rm.List, rm.Do, rm.Undo} {
			e.InDoubtURL = e.StatusURL
			r, outage := ask(t, cl, identified(phase), e), c.want != ""
			if r.Kind != rm.Indefinite || r.Undelivered || r.Unavailable != outage || (r.Cause == failure.Unavailable) != outage || !strings.Contains(r.Reason, c.want) {
				t.Errorf("%s, %d %.40s: result = %+v, want a failed attempt with Unavailable = %t", phase, c.status, c.body, r, outage)
			}
		}
	}
}
