package remote

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// withAction is an endpoint whose action "book" is below url.
func withAction(url string) rm.Endpoint {
	return rm.Endpoint{MaxInFlight: 16, Actions: map[string]rm.Action{
		"book": {DoURL: url + "/book", UndoURL: url + "/cancel", Refused: []int{http.StatusPaymentRequired}, Timeout: deadline},
		"mail": {DoURL: url + "/mail", Timeout: deadline},
	}}
}

func act(phase rm.Phase) *rm.Call {
	c := call(phase)
	c.Action, c.Operations = "book", [][]byte{[]byte(`{"room": "12"}`)}
	return c
}

func TestActionRequestsFollowProtocol(t *testing.T) {
	type seen struct {
		path, body string
		header     http.Header
	}
	got := make(chan seen, 1)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		got <- seen{r.Method + " " + r.URL.Path, string(body), r.Header}
		fmt.Fprint(w, `{"booking": 4711}`)
	})
	cl := newClient(t, Config{})
	do := act(rm.Do)
	do.Identity, do.Forgotten, do.OrderHash = "data-1", txnid.Floor(1763000000000), rm.OrderHash("order/17")
	do.TraceParent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	undo := act(rm.Undo)
	undo.Result = []byte(`{"booking":4711}`)
	blind := act(rm.Undo)
	id := do.Txn.String()
	for _, c := range []struct {
		call               *rm.Call
		path, body, answer string
	}{
		{do, "POST /book", `{"room": "12"}`, `executed {"booking":4711}`},
		{undo, "POST /cancel", `{"payload":{"room": "12"},"result":{"booking":4711}}`, "done"},
		{blind, "POST /cancel", `{"payload":{"room": "12"},"result":null}`, "done"},
	} {
		if r := ask(t, cl, c.call, withAction(s.URL)); told(r) != c.answer || r.Took <= 0 {
			t.Errorf("%s: unexpected result %s", c.path, told(r))
		}
		v := receive(t, got)
		if v.path != c.path || v.body != c.body {
			t.Errorf("got %s %s, want %s %s", v.path, v.body, c.path, c.body)
		}
		want := map[string]string{
			"Content-Type": "application/json", "Idempotency-Key": id + "/2/" + c.call.Phase.String(),
			"Assent-Transaction": id, "Assent-Branch": "2", "Assent-Service": "ledger", "Assent-Action": "book",
			"Assent-Cluster": "00112233445566778899aabbccddeeff", "Assent-Token": "0001", "Assent-Term": "4", "Assent-Attempt": "3",
			"Assent-Shard": "0", "Assent-Shards": "1", "Assent-Identity": c.call.Identity, "Assent-Forgotten-Below": "", "Traceparent": c.call.TraceParent,
			"Assent-Order-Hash": c.call.OrderHash,
		}
		if c.call == do {
			want["Assent-Forgotten-Below"] = do.Forgotten.String()
		}
		for name, value := range want {
			if v.header.Get(name) != value {
				t.Errorf("%s: %s is %q, want %q", c.path, name, v.header.Get(name), value)
			}
		}
	}
}

// readAction interprets a response without headers, both for a do and for an undo.
func readAction(a rm.Action, status int, body []byte) (do, undo rm.Result) {
	r := actionReading{Action: a, anyBody: a.AnyBody, status: status}
	r.body, r.unusable = decodeBody(&response{}, body)
	return r.read(rm.Do), r.read(rm.Undo)
}

func TestActionResponseClassification(t *testing.T) {
	for _, c := range []struct {
		status         int
		body, do, undo string
	}{
		{200, `{"id": 1, "refused": true}`, `executed {"id":1,"refused":true}`, "done"},
		{201, " [1, 2]\n", "executed [1,2]", "done"},
		{200, "12345678901234567890", "executed 12345678901234567890", "done"},
		{200, "", "executed ", "done"},
		{204, "", "executed ", "done"},
		{200, "null", "executed ", "done"},
		{200, "OK\r\n", `executed "OK"`, "done"},
		{200, "<p>\"B-1\"</p>", `executed "<p>\"B-1\"</p>"`, "done"},
		{200, "\ufeff{\"a\":1}", `executed {"a":1}`, "done"},
		{200, "R\xe9serv\xe9", "executed \"R\ufffdserv\ufffd\"", "done"},
		{202, `{"id":1}`, `indefinite: status 202: accepted, but not done yet (if 202 is final here, list it in the action's "done"): {"id":1}`, "done"},

		{422, "", "refused status 422", "indefinite: status 422"},
		{422, "no room", "refused status 422: no room", "indefinite: status 422: no room"},
		{422, `{"reason":"FULL","message":"no room"}`, "refused FULL: no room", ""},
		{422, `{"reason":"EXECUTION_LOST"}`, "refused EXECUTION_LOST", ""},
		{402, `{"error":{"code":"card_declined","message":"Your card was declined."}}`, "refused card_declined: Your card was declined.", ""},
		{402, `{"error":"declined"}`, "refused declined", ""},
		{422, `{"type":"about:blank","title":"No room","detail":"No room until May"}`, "refused No room until May", ""},
		{422, `{"room":12}`, `refused status 422: {"room":12}`, ""},
		{409, `{"refused":true,"reason":"sold"}`, "refused sold", ""},

		{409, "", "indefinite: status 409", "indefinite: status 409"},
		{409, `{"refused":false}`, "", ""},
		{409, `{"refused":"true"}`, "", ""},
		{409, `{"refused":true,"refused":false}`, "", ""},
		{409, `{"Refused":true}`, "", ""},
		{409, `[{"refused":true}]`, "", ""},
		{409, `{"refused":true`, "", ""},
		{400, `{"refused":true}`, "", ""},
		{404, "", "indefinite: status 404", "indefinite: status 404"},
		{429, "slow down", "indefinite: status 429: slow down", ""},
		{503, "", "indefinite: status 503", ""},
	} {
		do, undo := readAction(rm.Action{Refused: []int{402}}, c.status, []byte(c.body))
		if c.do == "" && do.Kind != rm.Indefinite || c.do != "" && told(do) != c.do {
			t.Errorf("do: %d %s: %s, want %s", c.status, c.body, told(do), c.do)
		}
		if c.undo == "" && undo.Kind != rm.Indefinite || c.undo != "" && told(undo) != c.undo {
			t.Errorf("undo: %d %s: %s, want %s", c.status, c.body, told(undo), c.undo)
		}
	}
}

// If the provider is still working or crashes during the call, the outcome is unknown. Every
// retry carries the same idempotency key.
func TestActionRetriesKeepIdempotencyKey(t *testing.T) {
	var calls atomic.Int32
	keys := make(chan string, 10)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		keys <- r.Header.Get("Idempotency-Key")
		switch calls.Add(1) {
		case 1:
			c, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			_ = c.(*net.TCPConn).SetLinger(0) // a reset
			_ = c.Close()
		case 2:
			w.WriteHeader(http.StatusAccepted)
		case 3:
			w.Header().Set("Content-Length", "100")
			fmt.Fprint(w, `{"booking":`)
		default:
			fmt.Fprint(w, `{"booking":1}`)
		}
	})
	cl := newClient(t, Config{})
	for _, want := range []string{"indefinite: ", "indefinite: status 202", "indefinite: status 200, body: the connection was closed", `executed {"booking":1}`} {
		r := ask(t, cl, act(rm.Do), withAction(s.URL))
		if r.Undelivered || !strings.HasPrefix(told(r), want) {
			t.Errorf("%s, want %s", told(r), want)
		}
		if key := receive(t, keys); key != act(rm.Do).Txn.String()+"/2/do" {
			t.Errorf("the idempotency key changed to %s", key)
		}
	}
}

func TestResultsOfActionsHaveALimit(t *testing.T) {
	size := rm.MaxResponseBytes
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, `"`+strings.Repeat("x", size-2)+`"`)
	})
	cl := newClient(t, Config{})
	r := ask(t, cl, act(rm.Do), withAction(s.URL))
	if r.Kind != rm.Executed || len(r.Results) != 1 || len(r.Results[0]) != size {
		t.Fatalf("result = %s %.100s, want executed with the whole result", r.Kind, r.Reason)
	}
	undo := act(rm.Undo)
	undo.Result = r.Results[0]
	if r := ask(t, cl, undo, withAction(s.URL)); r.Kind != rm.Done {
		t.Errorf("result = %s %.100s, want done", r.Kind, r.Reason)
	}
	// An action with an oversized result still counts as done.
	size += 100
	if r := ask(t, cl, act(rm.Do), withAction(s.URL)); r.Kind != rm.Executed || !r.Unusable || r.Results[0] != nil {
		t.Errorf("result = %s %.100s, want executed with an unusable result", r.Kind, r.Reason)
	}
}

func TestActionsThatCannotBeCalledAreNotSent(t *testing.T) {
	s := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("called") })
	cl := newClient(t, Config{})
	for name, want := range map[string]string{
		"none": `the service is registered without the action "none"`,
		"mail": `the action "mail" has no undo URL`,
	} {
		c := act(rm.Undo)
		c.Action = name
		if r := ask(t, cl, c, withAction(s.URL)); r.Kind != rm.Indefinite || !r.Undelivered || r.Reason != want {
			t.Errorf("%s: result = %+v, want undelivered", name, r)
		}
	}
}

func TestActionsObeyTransportRules(t *testing.T) {
	elsewhere := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") })
	release := make(chan struct{})
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/book":
			http.Redirect(w, r, elsewhere.URL, http.StatusTemporaryRedirect)
		case "/cancel":
			<-release
		}
	})
	defer close(release)
	cl := newClient(t, Config{})
	if r := ask(t, cl, act(rm.Do), withAction(s.URL)); !strings.Contains(told(r), "indefinite: status 307 to "+elsewhere.URL) {
		t.Error(told(r))
	}
	e := withAction(s.URL)
	book := e.Actions["book"]
	book.Timeout = 20 * time.Millisecond
	e.Actions["book"] = book
	if r := ask(t, cl, act(rm.Undo), e); !strings.HasPrefix(told(r), "indefinite: no answer within 20ms") {
		t.Error(told(r))
	}
}

func FuzzActionAnswers(f *testing.F) {
	for _, body := range []string{"", "OK", `{"refused":true,"reason":"full"}`, `{"error":{"code":"a","message":"b"}}`, `{"error":{"`, "\ufeff null", "\xff", "[1,", "1 2"} {
		f.Add(200, []byte(body))
		f.Add(409, []byte(body))
	}
	f.Fuzz(func(t *testing.T, status int, body []byte) {
		r, undo := readAction(rm.Action{}, status, body)
		checkReason(t, r)
		switch r.Kind {
		case rm.Executed:
			if len(r.Results) != 1 || r.Results[0] != nil && !(json.Valid(r.Results[0]) && utf8.Valid(r.Results[0])) {
				t.Errorf("results = %q, want one that is nil or valid JSON", r.Results)
			}
		case rm.Refused:
			if r.Reason == "" || len(r.Message) > rm.MaxReasonBytes {
				t.Errorf("refusal = %+v, want a reason and a bounded message", r)
			}
		default:
			if r.Kind != rm.Indefinite || r.Reason == "" {
				t.Errorf("result = %+v, want indefinite with a reason", r)
			}
		}
		if r := undo; r.Kind != rm.Done && (r.Kind != rm.Indefinite || r.Reason == "") {
			t.Errorf("undo = %+v, want done, or indefinite with a reason", r)
		}
	})
}

// told is like show, but includes the reason of an indefinite result.
func told(r rm.Result) string {
	if r.Kind == rm.Indefinite {
		return "indefinite: " + r.Reason
	}
	return show(r)
}
