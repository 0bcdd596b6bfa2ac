package batch

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"go.uber.org/goleak"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// serve serves a batch with a handler that echoes bodies, and returns the response and the URLs that were requested.
func serve(body string) (w *httptest.ResponseRecorder, requested []string) {
	var mu sync.Mutex
	s := Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			requested = append(requested, r.URL.Path)
			mu.Unlock()
			_, _ = io.Copy(w, r.Body)
			if path.Base(r.URL.Path) == "panic" {
				panic("on purpose")
			}
		}),
		Serves: func(p string) bool { return path.Base(p) != "private" },
		Logger: slog.New(slog.DiscardHandler),
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/base/batch", nil)
	s.Serve(r.Context(), w, r, []byte(body))
	return w, requested
}

func TestFlawedLineAffectsNoOther(t *testing.T) {
	const good, response = `{"id":1,"path":"echo","body":[1.0e2]}` + "\n", `{"id":1,"status":200,"body":[1.0e2]}` + "\n"
	for _, c := range []struct{ line, want string }{
		{`{"id":2,"path":"echo","body":not JSON}` + "\r\n", `{"id":2,"status":200,"body_base64":"bm90IEpTT04="}`},
		{`{ "path": "echo", "new": [{}], "id": 2,"body":1}` + "\n", `{"id":2,"status":200,"body":1}`},
		{`{"id":2,"path":"panic","body":{}}` + "\n", `{"id":2,"status":500,"body":{"error":"the handler panicked"}}`},
		{good, `{"id":0,"rejected":"id 1 is used twice"}`},
		{`{"id":1,"pa`, `{"id":0,"rejected":"id 1 is used twice"}`},
		{"garbage\n", `{"id":0,"rejected":"the line is not a JSON object`},
		{`{"path":"echo","body":1}` + "\n", `{"id":0,"rejected":"id: missing`},
		{`{"id":2,"path":7,"body":1}` + "\n", `{"id":2,"rejected":"the line is not valid`},
		{`{"id":2,"path":"echo","body":{}}`, `{"id":2,"rejected":"the line is truncated`},
		{`{"id":2,"path":"echo","body":"` + strings.Repeat("x", MaxCallLineBytes) + "\"}\n", `{"id":2,"rejected":"the line is over the limit`},
		{`{"id":2,"path":"private","body":1}` + "\n", `{"id":2,"rejected":"path`},
		{`{"id":2,"path":"%2e%2e/echo","body":1}` + "\n", `{"id":2,"rejected":"path`},
		{`{"id":2,"path":"echo","headers":{"Traceparent":"a\nb"},"body":1}` + "\n", `{"id":2,"rejected":"headers`},
	} {
		w, requested := serve(good + c.line)
		rest, found := strings.CutPrefix(w.Body.String(), response)
		if !found {
			rest, found = strings.CutSuffix(rest, response)
		}
		if !found || !strings.HasPrefix(rest, c.want) || strings.Count(rest, "\n") != 1 || (len(requested) == 1) != strings.Contains(c.want, "rejected") {
			t.Errorf("%.80q: requested %q and responded with\n%swant %s", c.line, requested, w.Body, c.want)
		}
	}
}

func TestTooManyLinesAreNotServed(t *testing.T) {
	var body []byte
	for id := range MaxCalls {
		body = (&Call{ID: id + 1, Path: "echo", Body: []byte("1")}).Append(body)
	}
	if w, requested := serve(string(body)); len(requested) != MaxCalls {
		t.Errorf("a full batch: status %d, %d requests", w.Code, len(requested))
	}
	if w, requested := serve(string(body) + "{}"); w.Code != http.StatusRequestEntityTooLarge || len(requested) > 0 {
		t.Errorf("status %d, %d requests", w.Code, len(requested))
	}
}

// FuzzServe checks that every line gets one valid response line, and that requests stay in the batch's directory.
func FuzzServe(f *testing.F) {
	f.Add(`{"id":1,"path":"echo?a=b","timeout_ms":5,"headers":{"Assent-Term":"1"},"body":{"a":[1]}}` + "\n" + `{"id":1,"path":"../x","body":1}` + "\n\n" + `{"id":3,"pa`)
	f.Fuzz(func(t *testing.T, body string) {
		w, requested := serve(body)
		if w.Code != http.StatusOK {
			return
		}
		missing, executed, seen := 0, 0, map[int]bool{}
		for line := range strings.Lines(body) {
			if strings.TrimSpace(line) != "" {
				missing++
			}
		}
		for line := range bytes.Lines(w.Body.Bytes()) {
			var l struct{ ID, Status int }
			if err := json.Unmarshal(line, &l); err != nil || l.ID != 0 && seen[l.ID] {
				t.Fatalf("%q is invalid or repeats an id: %v", line, err)
			}
			if seen[l.ID], missing = true, missing-1; l.Status != 0 {
				executed++
			}
		}
		if missing != 0 || executed != len(requested) || slices.ContainsFunc(requested, func(p string) bool { return !strings.HasPrefix(path.Clean(p), "/base/") }) {
			t.Errorf("requested %q and responded with\n%s", requested, w.Body)
		}
	})
}

// FuzzCallRoundTrip checks that a call survives its line, and its body byte for byte.
func FuzzCallRoundTrip(f *testing.F) {
	f.Add("prepare", `a,"body":"`, `{"x":1,"body":"é\u00e9"}`)
	f.Fuzz(func(t *testing.T, urlPath, value, body string) {
		sent := Call{ID: 7, Path: urlPath, Timeout: time.Second, Names: []string{"Tracestate"}, Values: []string{value}, Body: []byte(body)}
		line := sent.Append(nil)
		if len(line) > MaxCallLineBytes || !utf8.ValidString(urlPath) || !utf8.ValidString(value) {
			return
		}
		got, err := parseCall(line)
		if err != nil || got.ID != 7 || got.Path != urlPath || got.Timeout < time.Second || !slices.Equal(got.Values, sent.Values) || string(got.Body) != body {
			t.Errorf("%q: %+v, %v", line, got, err)
		}
	})
}

// FuzzPlainHead checks the fast path against encoding/json.
func FuzzPlainHead(f *testing.F) {
	line := (&Call{ID: 12, Path: "a?b", Timeout: time.Second, Names: []string{"Traceparent", "Assent-Term"}, Values: []string{"x", ""}}).Append(nil)
	head, _, _ := strings.Cut(string(line), bodyMember)
	if _, ok := parsePlainHead(head); !ok {
		f.Fatalf("the fast path does not accept %s", head)
	}
	f.Add(head)
	describe := func(c Call) string {
		headers := map[string]string{}
		for i, name := range c.Names {
			headers[name] = c.Values[i]
		}
		return fmt.Sprintf("%d %q %v %q", c.ID, c.Path, c.Timeout, headers)
	}
	f.Fuzz(func(t *testing.T, head string) {
		if fast, ok := parsePlainHead(head); ok {
			if slow, err := parseHead([]byte(head)); err != nil || describe(fast) != describe(slow) {
				t.Errorf("%q: %s, but encoding/json reads %s, %v", head, describe(fast), describe(slow), err)
			}
		}
	})
}
