package remote

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
)

// responding starts a service that sends one fixed response, and returns its URL. headers are
// names and values in turn.
func responding(t *testing.T, status int, body string, headers ...string) string {
	t.Helper()
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}).URL
}

func gzipped(t *testing.T, text string) string {
	t.Helper()
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if _, err := io.WriteString(w, text); err != nil || w.Close() != nil {
		t.Fatal("cannot compress")
	}
	return b.String()
}

func TestErrorBodiesIn2xxResponsesAreDetected(t *testing.T) {
	const json, html = "application/json", "text/html; charset=utf-8"
	cl := newClient(t, Config{})
	for _, c := range []struct {
		contentType, body string
		failed            bool
	}{
		{json, `{"ok":false}`, true},
		{json, "\ufeff" + `{"id":1, "success" : false}`, true},
		{json, `{"ok":true,"error":"try later"}`, true},
		{json, `{"error":{"code":7}}`, true},
		{json, `{"error":["late"]}`, true},
		{json, `{"error":true}`, true},
		{json, `{"error":17}`, true},
		{html, `{"ok":false}`, true},
		{json, "\n<!DOCTYPE html>\n<p>Back soon", true},
		{"text/plain", `<?xml version="1.0"?><!-- cache --><HTML lang="en">`, true},
		{html, "<b>Warning</b>: no database", true},
		{html, "<html>" + strings.Repeat("x", rm.MaxResponseBytes), true},
		{json, `{"status":"failed"}`, true},
		{json, `{"Status":"ERROR"}`, true},
		{json, `{"errors":[{"message":"denied"}]}`, true},
		{json, `{"errorMessage":"timed out"}`, true},
		{json, `{"code":500,"msg":"failed"}`, true},
		{json, `{"statusCode":"502"}`, true},
		{json, `{"ok":"false"}`, true},
		{json, `{"errorCode":"5","errorMessage":"Access denied"}`, true},
		{json, `{"status":"OK","errorCode":51,"errorMessage":"Insufficient funds"}`, true},
		{json, `{"status":"declined","errorCode":0,"errorMessage":"Card declined"}`, true},
		{json, `{"errorCode":0,"errorMessage":"Card declined","chargeId":null}`, true},
		{json, `{"errorCode":"0","errorMessage":"Успешно","orderStatus":6}`, true},
		{json, `{"status":"OK","errorCode":0,"errorMessage":"Card declined"}`, true},
		{json, `{"status":200,"errorMessage":"timed out"}`, true},
		{json, `{"data":{"success":true},"errorMessage":"timed out"}`, true},
		{json, `{"errorCode":0,"errorMessage":"declined","success":false}`, true},
		{json, `{"success":true,"errorMessage":"declined","status":"failed"}`, true},

		{json, `{"errorCode":0,"errorMessage":"Success"}`, false},
		{json, `{"errorCode":0,"errorMessage":""}`, false},
		{json, `{"errorMessage":"No Error","errorCode":"E000","Status":"SUCCESS"}`, false},
		{json, `{"status":"succeeded","errorMessage":"No Error"}`, false},
		{json, `{"status":"paid","success":true,"errorMessage":"No Error"}`, false},
		{json, `{"ok":true,"errorMessage":"No Error"}`, false},
		{json, `{"success":"true","errorMessage":"No Error","fee":NaN}`, false},
		{json, `{"errors":[ ],"errorMessage":"Success","Error":"none"}`, false},
		{json, "{\"errors\":{\n}}", false},
		{json, `{"code":200,"status":"paid","success":0}`, false},
		{json, `{"code":600,"status":{"code":500},"failed":true}`, false},
		{json, `{"error":null,"error":"","error":false,"error":0,"error":{ },"error":[]}`, false},
		{json, `{"data":{"ok":false,"error":"x"}}`, false},
		{json, `[{"ok":false}]`, false},
		{"text/xml", `<?xml version="1.0"?><booking><title>B-1</title></booking>`, false},
		{html, `{"note":"<b>B-1</b>"}`, false},
		{html, "OK", false},
		{html, "", false},
	} {
		url := responding(t, 200, c.body, "Content-Type", c.contentType)
		for phase, success := range map[rm.Phase]rm.Kind{rm.Do: rm.Executed, rm.Undo: rm.Done} {
			a := rm.Action{DoURL: url, UndoURL: url, Timeout: deadline}
			r := ask(t, cl, act(phase), offering(a))
			page := c.failed && strings.Contains(r.Reason, "an HTML page")
			failed := r.Kind == rm.Indefinite && r.Cause == failure.ErrorInBody
			if failed && (!strings.Contains(r.Reason, "any_body") || strings.Contains(r.Reason, "done_bodies") == page) {
				t.Errorf("%s %.60q: every error offers any_body, and only JSON can be described: %.300s", phase, c.body, r.Reason)
			}
			if failed != c.failed || !failed && r.Kind != success {
				t.Errorf("%s %.60q: unexpected result %.200s", phase, c.body, told(r))
			}
			identified := act(phase)
			identified.Identity = "data-1"
			if r := ask(t, cl, identified, offering(a)); (r.Kind != success) != page {
				t.Errorf("%s %.60q with an identity: %.200s", phase, c.body, told(r))
			}
			a.AnyBody = true
			if r := ask(t, cl, act(phase), offering(a)); r.Kind != success {
				t.Errorf("%s %.60q with any_body: %.200s", phase, c.body, told(r))
			}
			if r := ask(t, cl, identified, offering(a)); r.Kind != success {
				t.Errorf("%s %.60q with an identity and any_body: %.200s", phase, c.body, told(r))
			}
		}
	}
}

func TestConfiguredStatusCodesDecideActionResults(t *testing.T) {
	a := rm.Action{Done: []int{202, 409, 422}, Undone: []int{404, 409}, Refused: []int{402}}
	retrying := rm.Action{Retry: []int{409, 422}}
	for _, c := range []struct {
		action   rm.Action
		status   int
		body     string
		do, undo rm.Kind
	}{
		{a, 202, "", rm.Executed, rm.Done},
		{a, 200, "", rm.Indefinite, rm.Done},
		{a, 202, `{"ok":false}`, rm.Indefinite, rm.Indefinite},
		{a, 409, `{"error":"already refunded"}`, rm.Executed, rm.Done},
		{a, 409, `{"refused":true}`, rm.Refused, rm.Done},
		{a, 422, `{"error":"duplicate"}`, rm.Executed, rm.Indefinite},
		{a, 422, `{"refused":true}`, rm.Refused, rm.Indefinite},
		{a, 404, `{"error":"no such charge"}`, rm.Indefinite, rm.Done},
		{a, 404, `<html>No such route</html>`, rm.Indefinite, rm.Indefinite},
		{a, 402, "", rm.Refused, rm.Indefinite},
		{retrying, 422, "", rm.Indefinite, rm.Indefinite},
		{retrying, 409, `{"refused":true}`, rm.Indefinite, rm.Indefinite},
	} {
		if do, undo := readAction(c.action, c.status, []byte(c.body)); do.Kind != c.do || undo.Kind != c.undo {
			t.Errorf("%d %s: do %s, undo %s", c.status, c.body, told(do), told(undo))
		}
	}
	if do, _ := readAction(rm.Action{}, 202, nil); do.Cause != failure.InProgress {
		t.Error(told(do))
	}
}

func TestOnlyAnExplicitRefusalIsDefinite(t *testing.T) {
	for body, want := range map[string]bool{`{"refused":true}`: true, `{"refused":false}`: false, `{"reason":"busy"}`: false, "": false} {
		if do, _ := readAction(rm.Action{}, 422, []byte(body)); do.Kind != rm.Refused || do.Definite != want {
			t.Errorf("%s: unexpected result %+v", body, do)
		}
	}
}

// The first copy may have taken effect, so the refusal of the second proves nothing about it.
func TestResentRequestIsFlagged(t *testing.T) {
	const refusal = "HTTP/1.1 422 No\r\nContent-Length: 0\r\n\r\n"
	url := connections(t, func(_ int, c net.Conn, br *bufio.Reader) {
		if request(br) {
			fmt.Fprint(c, refusal)
			request(br) // and the connection is closed without a response
		}
	})
	cl := newClient(t, Config{})
	for _, want := range []bool{false, true} {
		if r := ask(t, cl, act(rm.Do), withAction(url)); r.Kind != rm.Refused || r.Resent != want {
			t.Errorf("%+v, want Resent %t", r, want)
		}
	}
}

func TestStatus421IsUndeliveredOnlyWithAnIdentity(t *testing.T) {
	url, cl := responding(t, http.StatusMisdirectedRequest, ""), newClient(t, Config{})
	for identity, want := range map[string]bool{"": false, "data-1": true} {
		c := act(rm.Do)
		c.Identity = identity
		if r := ask(t, cl, c, withAction(url)); r.Kind != rm.Indefinite || r.Undelivered != want {
			t.Errorf("identity %q: %+v", identity, r)
		}
	}
}

func TestBodiesAreDecoded(t *testing.T) {
	const result, unusable = `{"city":"Köln"}`, ""
	large := `"` + strings.Repeat("x", rm.MaxResponseBytes) + `"`
	cl := newClient(t, Config{})
	for name, c := range map[string]struct{ header, value, body, want string }{
		"gzip":            {"Content-Encoding", "GZIP", gzipped(t, result), result},
		"identity":        {"Content-Encoding", "identity", result, result},
		"Latin-1":         {"Content-Type", `application/json; charset="ISO-8859-1"`, "{\"city\":\"K\xf6ln\"}", result},
		"mislabelled":     {"Content-Type", "application/json;charset=ISO-8859-1", result, result},
		"Shift JIS":       {"Content-Type", "text/plain; charset=Shift_JIS", "\x93\x8c\x8b\x9e", `"東京"`},
		"UTF-16":          {"Content-Type", "application/json; charset=utf-16le", "[\x001\x00]\x00", "[1]"},
		"byte order mark": {"Content-Type", "application/json", "\xfe\xff\x00[\x001\x00]", "[1]"},
		"undeclared":      {"Content-Type", "application/json", "{\"city\":\"K\xf6ln\"}", "{\"city\":\"K\ufffdln\"}"},
		"odd name":        {"Content-Type", "application/json; charset=utf8mb4", result, result},

		"unknown charset":   {"Content-Type", "application/json; charset=x-own", "\"\xf6\"", unusable},
		"broken gzip":       {"Content-Encoding", "gzip", gzipped(t, result)[:20], unusable},
		"Brotli":            {"Content-Encoding", "br", "\x0b\x01", unusable},
		"large":             {"Content-Encoding", "identity", large, unusable},
		"large in gzip":     {"Content-Encoding", "gzip", gzipped(t, large), unusable},
		"large when quoted": {"Content-Type", "text/plain", strings.Repeat("\x01", rm.MaxResponseBytes/4), unusable},
	} {
		e := withAction(responding(t, 200, c.body, c.header, c.value))
		r := ask(t, cl, act(rm.Do), e)
		if r.Kind != rm.Executed || string(r.Results[0]) != c.want || r.Unusable != (c.want == unusable) || r.Unusable != (r.Reason != "") {
			t.Errorf("%s: %.100s, unusable: %t %s", name, told(r), r.Unusable, r.Reason)
		}
		if r := ask(t, cl, act(rm.Undo), e); r.Kind != rm.Done {
			t.Errorf("%s, undo: %s", name, told(r))
		}
	}
	for body, want := range map[string]rm.Kind{`{"refused":true}`: rm.Refused, `{"refused":false}`: rm.Indefinite} {
		if r := ask(t, cl, act(rm.Do), withAction(responding(t, 409, gzipped(t, body), "Content-Encoding", "gzip"))); r.Kind != want {
			t.Errorf("%s in gzip: %s", body, told(r))
		}
	}
	if r := ask(t, cl, act(rm.Do), withAction(responding(t, 200, "\x0b\x01", "Content-Encoding", "br", "Content-Type", "text/html"))); r.Kind != rm.Indefinite {
		t.Errorf("a page that cannot be decoded: %s", told(r))
	}
}

func TestAnUndoIsAlwaysValidJSON(t *testing.T) {
	for stored, want := range map[string]string{"\"K\xf6ln\"": "\"K\ufffdln\"", `{"cut":`: "null"} {
		c := act(rm.Undo)
		c.Result = []byte(stored)
		if got := string(actionBody(c)); got != `{"payload":{"room": "12"},"result":`+want+"}" {
			t.Errorf("stored result %q: unexpected undo body %s", stored, got)
		}
	}
}

func TestUndoReceivesUnmaskedResult(t *testing.T) {
	for body, want := range map[string]string{
		`{"id":"b-17","account":10002345}`: `{"id":"b-17","account":"********"}`,
		`[-100023456.5,true,"a\"b"]`:       `["-********6.5",true,"a\"b"]`,
		`{"10002345":"x\u00310002345\n"}`:  `{"********":"x********\n"}`,
		`"\\10002345"`:                     `"\\********"`,
		`{"id":"b-17"}`:                    "",
	} {
		a := actionReading{hidden: secrets{"10002345"}, status: 200, body: []byte(body)}
		shown, unmasked := want, body
		if want == "" {
			shown, unmasked = body, ""
		}
		if r := a.read(rm.Do); string(r.Results[0]) != shown || string(r.Unmasked) != unmasked {
			t.Errorf("%s: shown %s, for the undo %s", body, r.Results[0], r.Unmasked)
		}
	}
	for _, status := range []int{200, 400} {
		a := actionReading{hidden: secrets{"10002345"}, status: status, body: []byte(`{"error":"no account \u00310002345"}`)}
		if r := a.read(rm.Undo); !strings.Contains(r.Reason, "no account ********") {
			t.Errorf("an undo that got %d: %s", status, told(r))
		}
	}
}

func TestRetryAfterHeaderIsParsed(t *testing.T) {
	const date = "Sun, 06 Nov 1994 08:49:37 GMT"
	for value, want := range map[string]time.Duration{
		"8": 8 * time.Second, "1.5": 1500 * time.Millisecond, strings.Repeat("9", 400): maxRetryAfter,
		"Sun, 06 Nov 1994 08:50:37 GMT": time.Minute, "Sunday, 06-Nov-94 08:50:37 GMT": time.Minute, "Sun, 06 Nov 1994 09:50:37 +0100": time.Minute,
		"Sun, 06 Nov 1994 08:00:00 GMT": 0, "-1": 0, "NaN": 0, "1.2.3": 0, "soon": 0,
	} {
		if got := retryAfter(http.Header{"Retry-After": {value}, "Date": {date}}); got != want {
			t.Errorf("%.40s: %v, want %v", value, got, want)
		}
	}
	if got := retryAfter(http.Header{"Retry-After": {"Fri, 31 Dec 9999 23:59:59 GMT"}}); got != maxRetryAfter {
		t.Errorf("without a Date: %v", got)
	}
	cl := newClient(t, Config{})
	for _, status := range []int{200, 403, 429, 503} {
		url := responding(t, status, `{"ok":false}`, "Retry-After", "8")
		e := at(url)
		e.Actions, e.InDoubtURL = withAction(url).Actions, url
		for phase := rm.Prepare; phase <= rm.List; phase++ {
			if r := ask(t, cl, act(phase), e); r.Kind != rm.Indefinite || r.RetryAfter != 8*time.Second {
				t.Errorf("%s, status %d: %+v", phase, status, r)
			}
		}
	}
}

func TestATimeoutNamesItsSetting(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/cancel" { // hangs within the body
			w.Header().Set("Content-Length", "2")
			_ = http.NewResponseController(w).Flush()
		}
		<-release
	})
	const timeout = 50 * time.Millisecond
	e := at(s.URL)
	e.PrepareTimeout, e.FinishTimeout = timeout, timeout
	e.Actions = map[string]rm.Action{"book": {DoURL: s.URL, UndoURL: s.URL + "/cancel", Timeout: timeout}}
	cl := newClient(t, Config{})
	for phase, setting := range map[rm.Phase]string{rm.Prepare: "--prepare-timeout", rm.Commit: "--finish-timeout", rm.Do: "--action-timeout", rm.Undo: "--action-timeout"} {
		c := act(phase)
		c.Timeouts = 1
		r := ask(t, cl, c, e)
		for r.Undelivered { // a busy machine did not even connect in time
			r = ask(t, cl, c, e)
		}
		if !r.TimedOut || r.Cause != failure.Slow || !strings.Contains(r.Reason, "within 100ms") || !strings.Contains(r.Reason, setting) {
			t.Errorf("%s: result = %+v, want a timeout that names its setting", phase, r)
		}
	}
}

func TestNoVoteIsRetryableOnlyIfFlagged(t *testing.T) {
	for _, status := range []int{200, 409} {
		for body, want := range map[string]bool{`{"vote":"no","retryable":true}`: true, `{"vote":"no","retryable":false}`: false, `{"vote":"no"}`: false} {
			if r := decodePrepare(status, []byte(body), false); r.Kind != rm.No || r.Retryable != want {
				t.Errorf("%d %s: unexpected vote %+v", status, body, r)
			}
		}
	}
}

func TestMayWaitIsSentOnlyWhenSet(t *testing.T) {
	for _, want := range []bool{false, true} {
		c := call(rm.Prepare)
		c.MayWait = want
		if body := encode(c); bytes.Contains(body, []byte(`"may_wait":true`)) != want {
			t.Errorf("wrong may_wait in %s", body)
		}
	}
}
