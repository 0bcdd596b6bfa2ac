package server

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

type responseLine struct {
	Line, Status int
	Forwarded    string
	Body         json.RawMessage
}

// outcome returns the line's status with its state or reason, such as "200 committed".
func (l *responseLine) outcome(t testing.TB) string {
	t.Helper()
	var body struct {
		errorBody
		State string
	}
	if err := json.Unmarshal(l.Body, &body); err != nil {
		t.Fatalf("line %d: %v: %s", l.Line, err, l.Body)
	}
	if l.Status != http.StatusOK {
		return fmt.Sprint(l.Status, " ", body.Details[0].Reason)
	}
	return fmt.Sprint(l.Status, " ", body.State)
}

// sendBatch returns the outcome of each line. It also checks that the batch has released what it reserved.
func sendBatch(t testing.TB, s *Server, body io.Reader, header ...string) map[int]string {
	t.Helper()
	r, w := httptest.NewRequest(http.MethodPost, "/v1/transactions:batch", body), httptest.NewRecorder()
	r.Header.Set("Content-Type", rest.LinesContentType)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	s.Handler().ServeHTTP(w, r)
	if held := s.admission.requests.Load() + s.admission.bytes.Load() + s.admission.submissions.Load() + s.responses.writeBytes.Load(); held != 0 {
		t.Errorf("the batch has ended, but %d requests or bytes are still reserved", held)
	}
	if w.Code != http.StatusOK {
		return map[int]string{0: fmt.Sprint(w.Code, " ", readError(t, w).Details[0].Reason)}
	}
	outcomes := map[int]string{}
	for text := range bytes.Lines(w.Body.Bytes()) {
		var l responseLine
		if err := json.Unmarshal(text, &l); err != nil || outcomes[l.Line] != "" {
			t.Fatalf("malformed or repeated line %.300q: %v", text, err)
		}
		outcomes[l.Line] = l.outcome(t)
	}
	return outcomes
}

func lineFor(service, members string) string {
	return `{` + members + `"operations":[{"service":"` + service + `","payload":1}]}` + "\n"
}

func wantOutcomes(t *testing.T, got, want map[int]string) {
	t.Helper()
	if !maps.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestInvalidBatchLineAffectsNoOther(t *testing.T) {
	f := &fake{}
	f.submit = func(_ context.Context, s wire.Submission) (wire.Transaction, error) {
		result := []byte("{\n\"multiline\": 1\n}")
		switch s.Operations[0].Service {
		case "panics":
			panic("a bug")
		case "large":
			result = []byte(`"` + strings.Repeat("x", 3*largeResponseBytes) + `"`)
		}
		return wire.Transaction{ID: someID, State: "committed", Branches: []wire.Branch{{Result: result}}}, nil
	}
	s := newServer(t, f, Limits{MaxRequestBytes: 10_000})
	id := `"id":"` + someID + `",`
	body := lineFor("a", id) + "{not JSON\n" + "\r\n" + lineFor("b", id) + lineFor(strings.Repeat("a", 20_000), "") + lineFor("a", `"unknown":1,`) +
		lineFor("a", `"request_timeout":"1ms",`) + lineFor("panics", "") + lineFor("large", "") + strings.Replace(lineFor("a", ""), "\n", "\r\n", 1) + `{"operations":[{"serv`
	want := map[int]string{
		1: "200 committed", 2: "400 INVALID_JSON", 4: "409 DUPLICATE_LINE", 5: "413 REQUEST_TOO_LARGE", 6: "400 UNKNOWN_FIELD",
		7: "400 INVALID_DURATION", 8: "500 INTERNAL", 9: "200 committed", 10: "200 committed", 11: "400 INVALID_JSON",
	}
	wantOutcomes(t, sendBatch(t, s, strings.NewReader(body)), want)
	if len(f.submits) != 4 {
		t.Errorf("%d lines reached the coordinator, want 4", len(f.submits))
	}

	last := strings.TrimSuffix(lineFor("a", ""), "\n")
	wantOutcomes(t, sendBatch(t, s, strings.NewReader(last)), map[int]string{1: "200 committed"})
	broken := io.MultiReader(strings.NewReader(lineFor("a", "")+last), iotest.ErrReader(io.ErrUnexpectedEOF))
	wantOutcomes(t, sendBatch(t, s, broken), map[int]string{1: "200 committed", 2: "400 INVALID_JSON"})
	wantOutcomes(t, sendBatch(t, s, strings.NewReader(last), "Content-Type", "text/plain"), map[int]string{0: "415 UNSUPPORTED_MEDIA"})
	wantOutcomes(t, sendBatch(t, s, strings.NewReader(last), rest.ClusterHeader, "another"), map[int]string{0: "421 WRONG_CLUSTER"})
}

func TestBatchLinesBeyondTheLimitAreRejected(t *testing.T) {
	f := &fake{}
	s := newServer(t, f, Limits{})
	if got := sendBatch(t, s, strings.NewReader(strings.Repeat(lineFor("a", ""), maxBatchLines))); len(got) != maxBatchLines {
		t.Errorf("a full batch got %d responses", len(got))
	}
	got := sendBatch(t, s, strings.NewReader(strings.Repeat(lineFor("a", ""), maxBatchLines+5)))
	if len(got) != maxBatchLines+1 || got[maxBatchLines] != "200 committed" || got[maxBatchLines+1] != "413 REQUEST_TOO_LARGE" || len(f.submits) != 2*maxBatchLines {
		t.Errorf("%d responses, the last is %q; %d submissions", len(got), got[maxBatchLines+1], len(f.submits))
	}
}

// Many clients read nothing until they have sent the whole body, and see only a reset if the server closes earlier.
func TestLargeBatchIsReadToItsEnd(t *testing.T) {
	base, _ := serve(t, newServer(t, &fake{}, Limits{}))
	for name, c := range map[string]struct {
		contentType string
		size        int
		want        string
	}{
		"too many lines": {rest.LinesContentType, 3 * maxDrainBytes, `"line":1001,"status":413`},
		"rejected":       {"text/plain", maxDrainBytes - 1, "UNSUPPORTED_MEDIA"},
	} {
		t.Run(name, func(t *testing.T) {
			conn := testkit.Must(net.Dial("tcp", strings.TrimPrefix(base, "http://")))
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(time.Minute))
			if _, err := fmt.Fprintf(conn, "POST /v1/transactions:batch HTTP/1.0\r\nHost: localhost\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s",
				c.contentType, c.size, strings.Repeat("\n", c.size)); err != nil {
				t.Fatal(err)
			}
			if response, err := io.ReadAll(conn); err != nil || !strings.Contains(string(response), c.want) {
				t.Errorf("got %q, %v; want %s", response, err, c.want)
			}
		})
	}
}

func TestEachBatchLineIsAuthorizedAndRateLimited(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{SubmitRate: 0.0001, SubmitBurst: 3})
	body := lineFor("ledger-a", "") + lineFor("pay", "") + lineFor("ledger-b", "") + lineFor("ledger-a", "")
	wantOutcomes(t, sendBatch(t, s.Server, strings.NewReader(body), "Authorization", s.bearer["submit"]),
		map[int]string{1: "200 committed", 2: "403 PERMISSION_DENIED", 3: "200 committed", 4: "429 RATE_LIMITED"})
	if log := s.lines.String(); !strings.Contains(log, "PERMISSION_DENIED") || !strings.Contains(log, "RATE_LIMITED") {
		t.Errorf("the audit log lacks a rejection: %s", log)
	}

	// The batch itself is one of the requests in flight.
	full := newServer(t, &fake{}, Limits{MaxRequestsInFlight: 3})
	wantOutcomes(t, sendBatch(t, full, strings.NewReader(body)), map[int]string{1: "200 committed", 2: "200 committed", 3: "429 OVERLOADED", 4: "429 OVERLOADED"})
	full.Drain()
	wantOutcomes(t, sendBatch(t, full, strings.NewReader(body)), map[int]string{0: "503 NOT_READY"})
}

func TestBatchLinesHaveTheirOwnHeaders(t *testing.T) {
	const own = "00-11111111111111111111111111111111-2222222222222222-01"
	f := &fake{}
	f.submit = func(ctx context.Context, s wire.Submission) (wire.Transaction, error) {
		end, _ := ctx.Deadline()
		return wire.Transaction{ID: someID, State: wire.TxnState(fmt.Sprint(time.Until(end) > 2*time.Minute, " ", s.TraceParent))}, nil
	}
	body := lineFor("a", "") + lineFor("a", `"request_timeout":"1m","traceparent":"`+own+`","tracestate":"k=v",`)
	wantOutcomes(t, sendBatch(t, newServer(t, f, Limits{}), strings.NewReader(body), rest.TimeoutHeader, "10m", "Traceparent", goldenTrace),
		map[int]string{1: "200 true " + goldenTrace, 2: "200 false " + own + " k=v"})
}

func TestSlowBatchLineDelaysNoOther(t *testing.T) {
	released := make(chan error, 1)
	f := &fake{}
	f.submit = func(ctx context.Context, s wire.Submission) (wire.Transaction, error) {
		if s.Operations[0].Service == "slow" {
			<-ctx.Done()
			released <- ctx.Err()
		}
		wire.NoteForwarding(ctx, "n2")
		return wire.Transaction{ID: someID, State: "committed"}, nil
	}
	base, _ := serve(t, newServer(t, f, Limits{RequestTimeout: 5 * time.Minute}))
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	request := testkit.Must(http.NewRequestWithContext(testContext(t), http.MethodPost, base+"/v1/transactions:batch", strings.NewReader(lineFor("slow", "")+lineFor("fast", ""))))
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	text, err := bufio.NewReader(response.Body).ReadBytes('\n')
	var l responseLine
	if err := errors.Join(err, json.Unmarshal(text, &l)); err != nil || l.Line != 2 || l.Forwarded != "n2" || l.outcome(t) != "200 committed" {
		t.Errorf("the first response is %s: %v", text, err)
	}
	_ = response.Body.Close()
	if whole := testkit.Must(client.Post(request.URL.String(), rest.LinesContentType, strings.NewReader(lineFor("fast", "")))); whole.Body.Close() != nil || whole.ContentLength >= 0 { //nolint:bodyclose // closed in the condition
		t.Error("a response that is ready at once has a Content-Length, as if a proxy had buffered it")
	}
	if err := <-released; !errors.Is(err, context.Canceled) {
		t.Errorf("after the client disconnected, the slow line's wait ended with %v", err)
	}
}

func TestBatchProbeStaysOpenAfterItsLine(t *testing.T) {
	f := &fake{}
	s := newServer(t, f, Limits{})
	ctx, disconnect := context.WithCancel(testContext(t))
	defer disconnect()
	var inFlight int64
	w := &flushWatcher{ResponseRecorder: httptest.NewRecorder(), flushed: func() {
		inFlight = s.admission.requests.Load()
		disconnect()
	}}
	s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/transactions:batch", strings.NewReader(`{"probe":true}`+"\n")))
	if w.Body.String() != `{"ready":true}`+"\n" || w.Header().Get("X-Accel-Buffering") != "no" || inFlight != 1 || len(f.submits) != 0 {
		t.Errorf("got %q with %v; %d requests were in flight at the flush", w.Body, w.Header(), inFlight)
	}
	wantOutcomes(t, sendBatch(t, s, strings.NewReader(probeLine+lineFor("a", ""))), map[int]string{1: "400 UNKNOWN_FIELD", 2: "200 committed"})
}

type flushWatcher struct {
	*httptest.ResponseRecorder
	flushed func()
}

func (w *flushWatcher) Flush() { w.flushed() }

// FuzzBatch checks that every line gets one response, and the same one as a batch with only that line.
func FuzzBatch(f *testing.F) {
	f.Add(lineFor("a", "") + "\n{\n" + lineFor("b", `"labels":{"a":"b"},"request_timeout":"5s","traceparent":"x",`))
	f.Add(strings.Repeat(lineFor("a", `"id":"`+someID+`",`), 2) + strings.Repeat("x", 300) + "\r\n\ufeffnull")
	s := newServer(f, &fake{}, Limits{MaxRequestBytes: 256})
	f.Fuzz(func(t *testing.T, body string) {
		if body == probeLine {
			return
		}
		lines := strings.Split(body, "\n")
		if len(lines) > maxBatchLines {
			lines = lines[:maxBatchLines]
			body = strings.Join(lines, "\n")
		}
		got := sendBatch(t, s, strings.NewReader(body))
		for i, line := range lines {
			alone := sendBatch(t, s, strings.NewReader(line))[1]
			if got[i+1] != alone && (got[i+1] != "409 DUPLICATE_LINE" || alone == "") {
				t.Errorf("line %d, %q: %q in the batch, but %q alone", i+1, line, got[i+1], alone)
			}
			delete(got, i+1)
		}
		if delete(got, 0); len(got) > 0 {
			t.Errorf("responses to lines that do not exist: %v", got)
		}
	})
}
