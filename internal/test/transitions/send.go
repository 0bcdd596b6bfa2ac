package transitions

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

const (
	stale     = "stale" // the response for outcome.ErrStale
	watermark = "01900000-0002-7000-8000-000000000000"
)

func transactionID(n int, forgotten bool) string {
	if forgotten {
		return fmt.Sprintf("01900000-0001-7000-8000-%012x", n)
	}
	return fmt.Sprintf("01900000-0003-7000-8000-%012x", n)
}

// send returns the response to a call in the terms of package outcome. Like a coordinator, it retries after a 503.
func (r *runner) send(id string, c call) string {
	var w *httptest.ResponseRecorder
	for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		w = httptest.NewRecorder()
		request := r.request(id, c)
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("Idempotency-Key", id+"/1/"+string(c.kind))
		r.Handler.ServeHTTP(w, request)
		if w.Code != http.StatusServiceUnavailable || time.Now().After(end) {
			break
		}
	}
	switch {
	case w.Code == http.StatusPreconditionFailed:
		return stale
	case w.Code == http.StatusUnprocessableEntity:
		return outcome.No
	case w.Code == http.StatusOK && c.kind == outcome.Do:
		return outcome.Yes
	case w.Code == http.StatusOK && c.kind == outcome.Undo:
		return outcome.RolledBack
	}
	var body struct{ Vote, Outcome string }
	_ = json.Unmarshal(w.Body.Bytes(), &body) // any other body is reported whole
	return cmp.Or(body.Vote, body.Outcome, fmt.Sprint(w.Code, " ", w.Body))
}

func (r *runner) request(id string, c call) *http.Request {
	if c.kind == outcome.Do || c.kind == outcome.Undo {
		return r.actionRequest(c)
	}
	body := fmt.Sprintf(`{"cluster":%q,"service":%q,"transaction":%q,"branch":1,"phase":%q,"attempt":1,`, Cluster, Service, id, c.kind)
	body += fmt.Sprintf(`"term":%d,"token":%q,"shard":0,"shards":1,"forgotten_below":%q`, c.stamp.Term, c.stamp.Token, watermark)
	if c.kind == outcome.Prepare {
		digest := participant.Digest([]json.RawMessage{json.RawMessage(c.payload)})
		if c.corrupt {
			digest = strings.Repeat("1", len(digest))
		}
		body += fmt.Sprintf(`,"operations":[{"payload":%s}],"count":1,"digest":%q,"one_phase":%t`, c.payload, digest, c.onePhase)
	}
	return testkit.LocalRequest(http.MethodPost, "/"+string(c.kind), strings.NewReader(body+"}"))
}

func (r *runner) actionRequest(c call) *http.Request {
	body := c.payload
	if c.kind == outcome.Undo {
		body = `{"payload":` + body + `}`
	}
	request := testkit.LocalRequest(http.MethodPost, "/actions/"+r.Action+"/"+string(c.kind), strings.NewReader(body))
	request.Header = http.Header{
		"Assent-Cluster": {Cluster}, "Assent-Service": {Service},
		"Assent-Term": {fmt.Sprint(c.stamp.Term)}, "Assent-Token": {c.stamp.Token},
		"Assent-Shard": {"0"}, "Assent-Shards": {"1"}, "Assent-Forgotten-Below": {watermark},
	}
	if c.afterCommit {
		request.Header.Set("Assent-When", "after_commit")
	}
	return request
}
