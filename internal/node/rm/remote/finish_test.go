package remote

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

const page = "<html><body>We are back in a minute.</body></html>"

func decodeFinish(phase rm.Phase, status int, body []byte) rm.Result {
	return (&Reading{Phase: phase}).Read(status, body)
}

func TestDecodeFinishResponses(t *testing.T) {
	for _, c := range []struct {
		status           int
		body             string
		commit, rollback string
	}{
		{200, ``, "indefinite", "indefinite"},
		{204, ``, "indefinite", "indefinite"},
		{200, " \r\n", "indefinite", "indefinite"},
		{200, `{}`, "indefinite", "indefinite"},
		{200, `null`, "indefinite", "indefinite"},
		{200, `[]`, "indefinite", "indefinite"},
		{200, `committed`, "indefinite", "indefinite"},
		{201, `{"id":7,"outcome":"committed"}`, "done", "contradicts committed"}, // some frameworks return 201 for every POST
		{200, `{"outcome":"committed"}`, "done", "contradicts committed"},
		{200, "\ufeff" + `{"outcome":"committed"}`, "done", "contradicts committed"},
		{200, "\ufeff", "indefinite", "indefinite"},
		{200, `{"outcome":"rolled_back"}`, "contradicts rolled_back", "done"},
		{200, `{"outcome":"unknown"}`, "contradicts unknown", "done"},
		{200, `{"outcome":"prepared"}`, "indefinite", "indefinite"},
		{200, `{"outcome":"fine"}`, "indefinite", "indefinite"},
		{200, `{"vote":"yes"}`, "indefinite", "indefinite"},
		{200, `{"Outcome":"COMMITTED"}`, "done", "contradicts committed"},
		{200, `{"outcome":"committed","Outcome":"fine"}`, "done", "contradicts committed"},
		{200, `{"outcome":"ROLLED_BACK"}`, "contradicts rolled_back", "done"},
		{200, `{"_outcome":"RolledBack"}`, "contradicts rolled_back", "done"},
		{200, `{"outcome":"rolled-back"}`, "contradicts rolled_back", "done"},
		{200, `{"outcome":"aborted"}`, "contradicts rolled_back", "done"},
		{200, `{"outcome":"PREPARED"}`, "indefinite", "indefinite"},
		{200, `{"OUTCOME":"Failed"}`, "indefinite", "indefinite"},
		{200, `{"outcome":"committed","Outcome":"aborted"}`, "indefinite", "indefinite"},
		{200, `{"outcome":"committed","outcome":"no"}`, "indefinite", "indefinite"},
		{200, `{"outcome":"committed","outcome":"rolled_back"}`, "indefinite", "indefinite"},
		{200, `{"outcome":"committed","status":"ok","code":0,"error":null,"errors":[ ],"message":{"a":1}}`, "done", "contradicts committed"},
		{200, `{"outcome":"committed","success":true,"code":"200"}`, "done", "contradicts committed"},
		{200, `{"outcome":"committed","errorMessage":"No Error"}`, "done", "contradicts committed"},
		{200, `{"outcome":"committed","success":false}`, "indefinite", "indefinite"},

		{200, page, "indefinite", "indefinite"},
		{202, ``, "indefinite", "indefinite"},
		{202, `{"outcome":"committed"}`, "indefinite", "indefinite"},
		{203, `{}`, "indefinite", "indefinite"},
		{206, `{}`, "indefinite", "indefinite"},
		{200, "\x1f\x8b\x08\x00\x00", "indefinite", "indefinite"}, // unrequested compression
		{200, `{"outcome":`, "indefinite", "indefinite"},
		{200, `{}<!-- 3 ms -->`, "indefinite", "indefinite"},
		{200, `[{"outcome":"committed"}]`, "indefinite", "indefinite"},
		{200, `{"error":"upstream timed out"}`, "indefinite", "indefinite"},
		{200, `{"Errors":[{"message":"x"}],"data":null}`, "indefinite", "indefinite"},
		{200, `{"errorMessage":"Task timed out after 3.00 seconds"}`, "indefinite", "indefinite"},
		{200, `{"code":500,"message":"x"}`, "indefinite", "indefinite"},
		{200, `{"title":"Service Unavailable","status":503}`, "indefinite", "indefinite"},
		{200, `{"statusCode":"502"}`, "indefinite", "indefinite"},
		{200, `{"status":"error"}`, "indefinite", "indefinite"},
		{200, `{"success":false}`, "indefinite", "indefinite"},

		{404, `{"outcome":"unknown"}`, "contradicts unknown", "done"},
		{404, "\ufeff" + `{"outcome":"unknown"}`, "contradicts unknown", "done"},
		{409, `{"outcome":"unknown"}`, "contradicts unknown", "done"},
		{409, `{"outcome":"committed"}`, "done", "contradicts committed"},
		{409, `{"outcome":"rolled_back"}`, "contradicts rolled_back", "done"},
		{409, `{"outcome":"prepared"}`, "indefinite", "indefinite"},
		{409, `{"outcome":"COMMITTED"}`, "indefinite", "indefinite"},
		{404, `not found`, "indefinite", "indefinite"},
		{404, ``, "indefinite", "indefinite"},
		{409, `{}`, "indefinite", "indefinite"},
		{302, `{"outcome":"committed"}`, "indefinite", "indefinite"},
		{500, `{"outcome":"committed"}`, "indefinite", "indefinite"},
		{410, `{"outcome":"committed"}`, "indefinite", "indefinite"},
	} {
		if got := show(decodeFinish(rm.Commit, c.status, []byte(c.body))); got != c.commit {
			t.Errorf("commit %d %s: %s, want %s", c.status, c.body, got, c.commit)
		}
		if got := show(decodeFinish(rm.Rollback, c.status, []byte(c.body))); got != c.rollback {
			t.Errorf("rollback %d %s: %s, want %s", c.status, c.body, got, c.rollback)
		}
	}
}

// Each attempt makes at most one status call to resolve an ambiguous response.
func TestAmbiguousResponseTriggersStatusCall(t *testing.T) {
	const unknown = `404 {"outcome":"unknown"}`
	for _, c := range []struct{ answer, status, commit, rollback string }{
		{unknown, `200 {"outcome":"unknown"}`, "contradicts unknown", "done"},
		{unknown, `200 {"outcome":"rolled_back"}`, "contradicts rolled_back", "done"},
		{unknown, `200 {"outcome":"committed"}`, "done", "done"},
		{unknown, `200 {"outcome":"prepared"}`, "indefinite", "done"},
		{unknown, `500 oops`, "indefinite", "done"},
		{unknown, `200 rubbish`, "indefinite", "done"},
		{unknown, ``, "contradicts unknown", "done"}, // no status URL

		{"200 " + page, `200 {"outcome":"committed"}`, "done", "contradicts committed"},
		{"200 " + page, `200 {"outcome":"rolled_back"}`, "contradicts rolled_back", "done"},
		{"200 " + page, `200 {"outcome":"prepared"}`, "indefinite", "indefinite"},
		{"200 " + page, `200 {"outcome":"unknown"}`, "indefinite", "indefinite"}, // no tombstone yet, and the commit itself reported no outcome
		{"200 " + page, "200 " + page, "indefinite", "indefinite"},
		{"200 " + page, ``, "indefinite", "indefinite"},
		{"202 ", `200 {"outcome":"committed"}`, "done", "contradicts committed"},
		{"200 OK", `200 {"outcome":"prepared"}`, "indefinite", "indefinite"},
		{"200 OK", ``, "indefinite", "indefinite"},
		{`200 {"x":"` + strings.Repeat("x", 1<<20) + `"}`, `200 {"outcome":"committed"}`, "done", "contradicts committed"},
		{"503 ", `200 {"outcome":"committed"}`, "indefinite", "indefinite"}, // an overloaded service gets no extra call
	} {
		var calls, questions atomic.Int32
		write := func(w http.ResponseWriter, answer string) {
			var code int
			_, _ = fmt.Sscan(answer, &code)
			w.WriteHeader(code)
			fmt.Fprint(w, answer[4:])
		}
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/status" {
				calls.Add(1)
				write(w, c.answer)
				return
			}
			questions.Add(1)
			var body struct{ Phase string }
			if err := json.NewDecoder(r.Body).Decode(&body); err != nil || body.Phase != "status" {
				t.Errorf("%v, phase %q", err, body.Phase)
			}
			write(w, c.status)
		})
		e := at(s.URL)
		if c.status == "" {
			e.StatusURL = ""
		}
		cl := newClient(t, Config{})
		for phase, want := range map[rm.Phase]string{rm.Commit: c.commit, rm.Rollback: c.rollback} {
			r := ask(t, cl, call(phase), e)
			if show(r) != want || r.Undelivered || r.Kind == rm.Indefinite && r.Reason == "" {
				t.Errorf("%s: %.60q, status %q: %+v, want %s", phase, c.answer, c.status, r, want)
			}
			checkReason(t, r)
		}
		if calls.Load() != 2 || questions.Load() > 2 {
			t.Errorf("%.60q, status %q: %d calls and %d status calls for two attempts", c.answer, c.status, calls.Load(), questions.Load())
		}
	}
}

func FuzzFinishAnswer(f *testing.F) {
	seedAnswers(f)
	for _, body := range []string{page, "OK", `{"error":1}`, `{"code":"500"}`, `null`, `"`} {
		f.Add(200, []byte(body))
	}
	f.Fuzz(func(t *testing.T, status int, body []byte) {
		for _, phase := range []rm.Phase{rm.Commit, rm.Rollback} {
			r := decodeFinish(phase, status, body)
			checkReason(t, r)
			definite := status == 200 || status == 201 || status == 204 || status == 404 || status == 409
			if r.Kind != rm.Indefinite && (!definite || r.Kind != rm.Done && r.Kind != rm.Contradicts) {
				t.Fatalf("%s %s from %d %q", phase, show(r), status, body)
			}
			if r.Kind == rm.Contradicts && (phase == rm.Commit) == (r.Outcome == rm.OutcomeCommitted) {
				t.Fatalf("%s %s agrees", phase, show(r))
			}
			if r.Kind == rm.Done && strings.HasPrefix(strings.TrimSpace(string(body)), "<") && status != 204 {
				t.Fatalf("%s is done by %d %q", phase, status, body)
			}
		}
	})
}
