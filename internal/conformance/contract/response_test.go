//go:build integration

package contract

import (
	"compress/gzip"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// spoken serves a correct participant whose responses are rewritten.
func spoken(t *testing.T, rewrite func(phase string, status int, body string) (int, string)) Target {
	t.Helper()
	target := modelTarget(t, "")
	m := newModel("")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		said := httptest.NewRecorder()
		m.ServeHTTP(said, r)
		status, body := rewrite(path.Base(r.URL.Path), said.Code, said.Body.String())
		w.WriteHeader(status)
		_, _ = w.Write([]byte(body))
	}))
	t.Cleanup(server.Close)
	target.BaseURL, target.Restart, target.Reserved = server.URL, nil, nil
	target.Effects = func(_ context.Context, marker string) (int, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.counts[marker], nil
	}
	return target
}

// An otherwise correct participant conforms only if the coordinator can parse its responses.
func TestSuiteRequiresResponsesCoordinatorAccepts(t *testing.T) {
	finish := func(phase string, status int) bool {
		return status == 200 && (phase == "commit" || phase == "rollback")
	}
	text := func(code int, response string) func(string, int, string) (int, string) {
		return func(phase string, status int, body string) (int, string) {
			if finish(phase, status) {
				return code, response
			}
			return status, body
		}
	}
	some := slices.DeleteFunc(slices.Clone(baseCases), func(c branchCase) bool {
		return !slices.Contains([]string{"commit applies once", "rollback before prepare leaves a tombstone", "no is sticky"}, c.name)
	})
	for name, c := range map[string]struct {
		rewrite  func(phase string, status int, body string) (int, string)
		noStatus bool
		fails    bool
	}{
		"names with capitals": {rewrite: func(_ string, status int, body string) (int, string) {
			return status, strings.NewReplacer(`"vote"`, `"Vote"`, `"outcome"`, `"Outcome"`).Replace(body)
		}, fails: true},
		"a refusal without a vote": {rewrite: func(phase string, status int, body string) (int, string) {
			if phase == "prepare" && strings.Contains(body, `"no"`) {
				return http.StatusConflict, `{"reason":"no"}`
			}
			return status, body
		}, fails: true},
		"accepted":                     {rewrite: text(202, ""), noStatus: true, fails: true},
		"accepted, with status":        {rewrite: text(202, "")},
		"HTML":                         {rewrite: text(200, "<p>committed</p>"), noStatus: true, fails: true},
		"HTML, with status":            {rewrite: text(200, "<p>committed</p>")},
		"OK":                           {rewrite: text(200, "OK"), noStatus: true, fails: true},
		"no content":                   {rewrite: text(204, ""), noStatus: true, fails: true},
		"no content, with status":      {rewrite: text(204, "")},
		"any object":                   {rewrite: text(201, `{"id":1}`), noStatus: true, fails: true},
		"null":                         {rewrite: text(200, "null"), noStatus: true, fails: true},
		"over the response size limit": {rewrite: text(200, `{"x":"`+strings.Repeat("x", rm.MaxResponseBytes)+`"}`), noStatus: true, fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			target := spoken(t, c.rewrite)
			target.NoStatus = c.noStatus
			if failed := failingOf(some, target); (len(failed) > 0) != c.fails {
				t.Errorf("%d of %d cases fail: %v", len(failed), len(some), failed)
			}
		})
	}
}

// The coordinator neither follows redirects nor requests compression, so a participant that
// uses either fails the suite with any HTTP client.
func TestSuiteRejectsRedirectsAndCompression(t *testing.T) {
	some := slices.DeleteFunc(slices.Clone(baseCases), func(c branchCase) bool { return c.name != "commit applies once" })
	for name, wrap := range map[string]func(http.ResponseWriter, *http.Request, http.Handler){
		"compressed": func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			said := httptest.NewRecorder()
			next.ServeHTTP(said, r)
			w.Header().Set("Content-Encoding", "gzip")
			w.WriteHeader(said.Code)
			z := gzip.NewWriter(w)
			_, _ = z.Write(said.Body.Bytes())
			_ = z.Close()
		},
		"redirected": func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if strings.HasPrefix(r.URL.Path, "/moved") {
				next.ServeHTTP(w, r)
				return
			}
			http.Redirect(w, r, "/moved"+r.URL.Path, http.StatusTemporaryRedirect)
		},
	} {
		target, m := modelTarget(t, ""), newModel("")
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { wrap(w, r, m) }))
		target.BaseURL, target.Restart = server.URL, nil
		transport := &http.Transport{}
		for _, client := range []*http.Client{nil, {}, {Transport: transport}} {
			target.Client = client
			if failed := failingOf(some, target); len(failed) == 0 {
				t.Errorf("%s, client %v: it conforms", name, client)
			}
		}
		transport.CloseIdleConnections()
		server.Close()
	}
}

// The suite and the coordinator's real HTTP caller interpret each response the same way.
func TestSuiteAndCoordinatorAgreeOnResponses(t *testing.T) {
	var status int
	var body string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/status" && r.Header.Get("Idempotency-Key") == "" {
			t.Error("a call without a key")
		}
		w.WriteHeader(status)
		if status != http.StatusNoContent {
			_, _ = w.Write([]byte(body))
		}
	}))
	defer server.Close()
	cl := queue.New(queue.Config{}, remote.New(remote.Config{}))
	defer cl.Close()
	id, err := txnid.Parse(conformance.NewID(time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	e := &env{T: &conformance.T{}, suite: New(&Target{Service: "model", BaseURL: server.URL, NoStatus: true})}
	defer e.suite.client.CloseIdleConnections()
	b := e.branch()
	b.payloads, b.last = append(b.payloads, []byte("1")), 1
	for _, status = range []int{200, 201, 202, 204, 206, 302, 404, 409, 412, 500} {
		for _, body = range []string{
			``, `null`, `[]`, `{}`, `OK`, `"done"`, `committed`, `rolled back`, `fail`, `true`, `false`, `<p>OK</p>`, `{`, `{} x`, `[1]`,
			`{"vote":"yes"}`, `{"vote":"no"}`, `{"Vote":"yes"}`, `{"vote":"no","vote":"yes"}`, `{"vote":"yes","results":7}`, `{"vote":"no","reason":7}`, `{"vote":"maybe"}`, `{"vote":null}`,
			`{"executed":true,"results":[1]}`, `{"executed":true,"results":[1],"execution":"` + strings.Repeat("x", 65) + `"}`, `{"executed":false}`, `{"executed":"true","results":[1]}`,
			`{"outcome":"unknown"}`, `{"outcome":"prepared"}`, `{"outcome":"committed"}`, `{"outcome":"rolled_back"}`, `{"outcome":"fine"}`, `{"OUTCOME":"committed"}`,
			`{"error":"x"}`, `{"status":500}`, `{"ok":false}`, `{"executed":1,"results":[1]}`, `{"executed":true,"results":null}`, `{"executed":true,"results":[1,2]}`, `{"vote":["yes"]}`, `{"vote":"YES"}`,
			"\ufeff" + `{"vote":"yes"}`, "\x00{\x00}", `"{\"vote\":\"yes\"}"`, `{"outcome":2}`, `{"outcome":null}`, `{"outcome":"committed","outcome":"unknown"}`, `{"message":{},"outcome":"rolled_back"}`,
		} {
			for name, phase := range phases {
				if got, want := b.settled(b.callFor(0, name), name), asked(t, cl, id, phase, server.URL); got != want {
					t.Errorf("%s returned %d %s: the suite reads %s, the coordinator %s", name, status, body, got, want)
				}
			}
		}
	}
}

// asked makes a call as the coordinator does, and returns the result in the suite's terms.
func asked(t *testing.T, cl rm.Caller, id txnid.ID, phase rm.Phase, base string) string {
	t.Helper()
	end := rm.Endpoint{
		PrepareURL: base + "/prepare", CommitURL: base + "/commit", RollbackURL: base + "/rollback", ExecuteURL: base + "/execute",
		ReadOnly: true, MaxInFlight: 8, PrepareTimeout: time.Minute, FinishTimeout: time.Minute,
	}
	if phase == rm.Status {
		end.StatusURL = base + "/status"
	}
	got := make(chan rm.Result, 1)
	cl.Call(&rm.Call{
		Phase: phase, Cluster: strings.Repeat("c", 32), Txn: id, Branch: 1, Shards: 1,
		Request: dispatch.Request{Service: "model", Operations: [][]byte{[]byte("1")}, Digest: sha256.Sum256([]byte("1"))},
	},
		end, func(r rm.Result) { got <- r })
	switch r := <-got; r.Kind {
	case rm.Contradicts, rm.Known:
		return r.Outcome.String()
	default:
		return fmt.Sprint(r.Kind)
	}
}
