package participant_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// fixedAction is a resource whose action "send" always returns err.
type fixedAction struct{ err error }

func (fixedAction) Identity() string { return "data-1" }

func (fixedAction) Actions() map[string]participant.ActionInfo {
	return map[string]participant.ActionInfo{"send": {}}
}

func (a fixedAction) Do(context.Context, *participant.Call) (json.RawMessage, error) {
	return nil, a.err
}
func (a fixedAction) Undo(context.Context, *participant.Call) error     { return a.err }
func (a fixedAction) Validate(context.Context, *participant.Call) error { return a.err }

// respond serves one request, and returns its response.
func (a fixedAction) respond(route, contentType, body string) *httptest.ResponseRecorder {
	return a.respondAndLog(slog.DiscardHandler, route, contentType, body)
}

func (a fixedAction) respondAndLog(log slog.Handler, route, contentType, body string) *httptest.ResponseRecorder {
	r := testkit.LocalRequest(http.MethodPost, "/assent/"+route, strings.NewReader(body))
	r.Header.Set("Content-Type", contentType)
	r.Header.Set("Idempotency-Key", "0197b0c4-8000-7abc-8000-000000000001/1/do")
	w := httptest.NewRecorder()
	handler := participant.NewHandler("mail", participant.ActionsOnly(a), participant.Limits{}, slog.New(log))
	handler.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.ServerContextKey, &http.Server{Handler: handler})))
	return w
}

func TestEveryResponseEchoesTheIdentity(t *testing.T) {
	for _, c := range []struct {
		route, contentType, body string
		status                   int
	}{
		{"actions/send/do", "application/json", "{}", http.StatusOK},
		{"actions/other/do", "application/json", "{}", http.StatusNotFound},
		{"commit", "application/json", "{", http.StatusBadRequest},
		{"batch", "application/x-ndjson", `{"id":1,"path":"actions/send/do","body":{}}` + "\n", http.StatusOK},
	} {
		w := fixedAction{}.respond(c.route, c.contentType, c.body)
		if got := w.Header().Get("Assent-Identity"); w.Code != c.status || got != "data-1" {
			t.Errorf("%s: status %d with the identity %q, want %d with data-1", c.route, w.Code, got, c.status)
		}
	}
}
