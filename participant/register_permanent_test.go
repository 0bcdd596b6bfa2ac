package participant_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/participant"
)

// Only permanent errors end KeepRegistered. All others are retried, even with a 4xx status.
func TestKeepRegisteredGivesUpOnlyOnPermanentErrors(t *testing.T) {
	refusal := func(reason, more string) string {
		return `{"code":9,"message":"no","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo","reason":"` + reason + `","domain":"assent","metadata":{` + more + `}}]}`
	}
	for name, c := range map[string]struct {
		status  int
		refusal string
		now     string // how the service is registered; empty: it is not
		never   bool
	}{
		"a full registry":               {409, refusal("TOO_MANY_SERVICES", ""), "", false},
		"a removal":                     {409, refusal("SERVICE_DRAINING", ""), `{"state":"draining"}`, false},
		"other data, but a removal":     {409, refusal("IDENTITY_MISMATCH", ""), `{"state":"draining"}`, false},
		"other data":                    {409, refusal("IDENTITY_MISMATCH", ""), `{"state":"active"}`, true},
		"open transactions":             {400, refusal("INVALID_SERVICE", ""), `{"state":"active"}`, false},
		"a service that cannot be":      {400, refusal("INVALID_SERVICE", ""), "", true},
		"a wrong field":                 {400, refusal("INVALID_SERVICE", `"field":"capabilities"`), `{"state":"active"}`, true},
		"a wrong URL":                   {400, refusal("INVALID_URL", `"field":"http.prepare"`), "", true},
		"an older version":              {400, refusal("UNKNOWN_FIELD", `"field":"lock_partitions"`), "", false},
		"a gateway that wants a login":  {401, "<html>sign in</html>", "", false},
		"a gateway without a route yet": {404, "no backend", "", false},
		"a gateway that knows no PUT":   {400, "bad request", "", false},
		"a name that is not allowed":    {403, refusal("FOREIGN_HOST", ""), "", false},
	} {
		t.Run(name, func(t *testing.T) {
			var puts atomic.Int64
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.Method != http.MethodPut && c.now == "":
					w.WriteHeader(http.StatusNotFound)
					_, _ = io.WriteString(w, refusal("NOT_FOUND", ""))
				case r.Method != http.MethodPut:
					_, _ = io.WriteString(w, c.now)
				case puts.Add(1) == 1 || c.never:
					w.WriteHeader(c.status)
					_, _ = io.WriteString(w, c.refusal)
				}
			}))
			defer s.Close()
			nodes, err := discovery.New(discovery.Config{Endpoints: []string{s.URL}, Static: true})
			if err != nil {
				t.Fatal(err)
			}
			defer nodes.Close()
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			err = participant.KeepRegistered(ctx, nodes, "x", participant.Registration{}, time.Millisecond, cancel)
			if gaveUp := !errors.Is(err, context.Canceled); gaveUp != c.never {
				t.Errorf("after %d tries: %v", puts.Load(), err)
			}
			if c.never && !strings.Contains(err.Error(), "not retrying") {
				t.Errorf("it does not say that it has given up: %v", err)
			}
		})
	}
}

// The open branches of a draining service can end only once the service serves calls. The service may not start serving
// until Register has returned, so Register must not wait.
func TestRegisterSucceedsWhileDrainingAndNotYetServing(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"state":"draining","open_transactions":1}`)
	}))
	defer s.Close()
	closed := "http://" + porttest.Address(t)
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if err := participant.Register(ctx, nil, s.URL, "x", participant.Registration{HTTP: participant.Endpoints{Commit: closed}}); err != nil {
		t.Error(err)
	}
}
