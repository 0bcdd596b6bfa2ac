package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const transaction = "0197b0a0-0000-7000-8000-000000000001"

type queue struct {
	Queue string `json:"queue"`
	Purge bool   `json:"purge"`
}

func (q queue) Check() error {
	if q.Queue == "" {
		return errors.New("queue is missing")
	}
	return nil
}

func (queue) CheckHeader(h Header) error {
	if h.Name == "unfit" {
		return errors.New("does not suit the broker")
	}
	return nil
}

func (q queue) Valueless() bool { return q.Purge }

func call(phase participant.Phase, token, payload string) *participant.Call {
	return &participant.Call{Phase: phase, Transaction: transaction, Branch: 2, Token: token, Operations: []json.RawMessage{json.RawMessage(payload)}}
}

func TestDecode(t *testing.T) {
	op, err := Decode[queue](call(participant.PhaseDo, "t1", `{"messages":[
		{"queue":"a","value":{"n": 12345678901234567890.10,"s":"<\u00e9>"},"headers":{"z":"1","a":""}},
		{"queue":"b","value":null}, {"queue":"c","value":"text"},
		{"queue":"d","value_base64":"+/8="}, {"queue":"e","value_base64":"-_8"}, {"queue":"f","value_base64":""},
		{"queue":"g","purge":true}, {"queue":"h","value_text":"{\"s\":\"\u00e9\"}\n"},
		{"queue":"i","value_text":"","headers":{"a":null,"c: d":[1]},"headers_base64":{"b":"AP8="}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	want := []Message[queue]{
		{To: queue{Queue: "a"}, Value: []byte(`{"n": 12345678901234567890.10,"s":"<\u00e9>"}`), JSON: true, Headers: []Header{{"a", "", TextHeader}, {"z", "1", TextHeader}}},
		{To: queue{Queue: "b"}, Value: []byte(`null`), JSON: true},
		{To: queue{Queue: "c"}, Value: []byte(`"text"`), JSON: true},
		{To: queue{Queue: "d"}, Value: []byte{0xfb, 0xff}},
		{To: queue{Queue: "e"}, Value: []byte{0xfb, 0xff}},
		{To: queue{Queue: "f"}, Value: []byte{}},
		{To: queue{Queue: "g", Purge: true}},
		{To: queue{Queue: "h"}, Value: []byte(`{"s":"é"}` + "\n")},
		{To: queue{Queue: "i"}, Value: []byte{}, Headers: []Header{{"a", "null", JSONHeader}, {"b", "\x00\xff", BinaryHeader}, {"c: d", "[1]", JSONHeader}}},
	}
	for i := range want {
		want[i].ID = fmt.Sprintf("%s/2/%d", transaction, i)
		want[i].Headers = append(want[i].Headers, Header{"Assent-Message-Id", want[i].ID, TextHeader}, Header{"Assent-Token", "t1", TextHeader})
	}
	if !reflect.DeepEqual(op.Messages, want) {
		t.Errorf("got  %+v\nwant %+v", op.Messages, want)
	}
}

func TestValidationReservesRoomForTheToken(t *testing.T) {
	const token = "00000001-0000000000000001-000000000000002a"
	op, err := Decode[queue](call(participant.PhaseValidate, "", `{"messages":[{"queue":"a","value":1}]}`))
	if err != nil {
		t.Fatal(err)
	}
	if h := op.Messages[0].Headers; len(h) != 2 || len(h[1].Value) < len(token) {
		t.Errorf("headers %v have no room for a token", h)
	}
}

func TestMessagesCarryTheCallsTraceContextAndToken(t *testing.T) {
	const parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	for _, c := range []struct {
		parent, own string
		want        []Header
	}{
		{parent, ``, []Header{{"traceparent", parent, TextHeader}, {"tracestate", "a=1", TextHeader}}},
		{parent, `"TraceParent":"own"`, []Header{{"TraceParent", "own", TextHeader}}},
		{"malformed", ``, nil},
	} {
		var got []Header
		p := newPublisher(t, "events", func(op *Operation[queue]) error { got = op.Messages[0].Headers; return nil })
		r := testkit.LocalRequest(http.MethodPost, "/actions/publish/do", strings.NewReader(`{"messages":[{"queue":"a","value":1,"headers":{`+c.own+`}}]}`))
		r.Header = http.Header{
			"Content-Type": {"application/json"}, "Idempotency-Key": {transaction + "/1/do"},
			"Traceparent": {c.parent}, "Tracestate": {"a=1"}, "Assent-Token": {"restored"}, "Assent-Original-Token": {"original"},
		}
		participant.NewHandler("events", participant.ActionsOnly(p), participant.Limits{}, slog.New(slog.DiscardHandler)).ServeHTTP(httptest.NewRecorder(), r)
		if want := append(c.want, Header{HeaderMessageID, transaction + "/1/0", TextHeader}, Header{HeaderToken, "original", TextHeader}); !reflect.DeepEqual(got, want) {
			t.Errorf("headers = %v, want %v", got, want)
		}
	}
}

func TestDecodeRefusesInvalidPayloads(t *testing.T) {
	one := func(fields string) string { return `{"messages":[{"queue":"a",` + fields + `}]}` }
	var many []string
	for i := range maxHeaders + 1 {
		many = append(many, fmt.Sprintf(`"h%d":""`, i))
	}
	for _, c := range []struct{ payload, want string }{
		{`null`, "0 messages"},
		{`[]`, "not a JSON object"},
		{`{"Messages":[]}`, `unknown field "Messages"`},
		{`{"messages":{}}`, `field "messages" has the wrong type`},
		{`{"messages":[{},1]}`, "messages[1]: not a JSON object"},
		{`{"messages":null}`, "0 messages"},
		{`{"messages":[null]}`, "messages[0]: queue is missing"},
		{`{"messages":[` + strings.Repeat(`{},`, 1000) + `{}]}`, "more than 64 messages"},
		{one(`"value":1,"vaule":2`), `unknown field "vaule"`},
		{one(`"value":1,"queue":"b"`), "duplicate"},
		{one(`"headers":{}`), "exactly one of"},
		{one(`"value":null,"value_base64":""`), "exactly one of"},
		{one(`"value":1,"value_text":""`), "exactly one of"},
		{one(`"value_text":{"type":"Buffer"}`), `"value_text" is not a string`},
		{one(`"value_text":"","purge":true`), "has no value"},
		{one(`"value":1,"purge":true`), "has no value"},
		{one(`"value_base64":"a b"`), "value_base64: illegal base64"},
		{one(`"value":1,"headers":{"ASSENT-token":"x"}`), "is reserved"},
		{one(`"value":1,"headers_base64":{"Assent-Token":""}`), "is reserved"},
		{one(`"value":1,"headers":{"unfit":"x"}`), `header "unfit" does not suit the broker`},
		{one(`"value":1,"headers_base64":{"a":1}`), `"headers_base64.a" is not a string`},
		{one(`"value":1,"headers_base64":{"a":null}`), "is null"},
		{one(`"value":1,"headers_base64":{"a":"a b"}`), "illegal base64"},
		{one(`"value":1,"headers":{"a":""},"headers_base64":{"a":""}`), "in both"},
		{one(`"value":1,"headers_base64":{` + strings.Join(many, ",") + `}`), "65 headers"},
		{one(`"value":1,"headers":{` + strings.Join(many, ",") + `}`), "65 headers"},
		{one(`"value":1,"headers":{"a":"` + strings.Repeat("x", maxHeaderBytes) + `"}`), "the headers have 32769 bytes"},
		{one(`"value":"` + strings.Repeat("x", maxPayloadBytes) + `"`), "too_large: the payload has"},
	} {
		_, err := Decode[queue](call(participant.PhaseValidate, "", c.payload))
		if _, ok := errors.AsType[*RefusalError](err); !ok || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.80s: got %v, want a refusal with %q", c.payload, err, c.want)
		}
	}
}

// brokerFunc responds to both phases with one function.
type brokerFunc func(*Operation[queue]) error

func (f brokerFunc) Validate(_ context.Context, op *Operation[queue]) error { return f(op) }
func (f brokerFunc) Publish(_ context.Context, op *Operation[queue]) error  { return f(op) }
func (brokerFunc) ID() string                                               { return "test:1" }
func (brokerFunc) CheckRestart(context.Context) error                       { return nil }
func (brokerFunc) Ping(context.Context) error                               { return nil }
func (brokerFunc) Close()                                                   {}

func newPublisher(t *testing.T, service string, f brokerFunc) *Publisher[queue] {
	t.Helper()
	p, err := New(f, &agent.Environment{Service: service, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPublishResultsMapToHTTPResponses(t *testing.T) {
	p := newPublisher(t, "events", func(op *Operation[queue]) error {
		return map[string]error{
			"missing": fmt.Errorf("wrapped: %w", Refuse(NoDestination, "no such queue")),
			"down":    errors.New("connection refused"),
			"late":    participant.ErrStale,
		}[op.Messages[0].To.Queue]
	})
	handler := participant.NewHandler("events", participant.ActionsOnly(p), participant.Limits{}, slog.New(slog.DiscardHandler))
	for _, phase := range []string{"validate", "do"} {
		for _, c := range []struct {
			queue  string
			status int
			text   string
		}{
			{"ok", 200, ""},
			{"", 422, "invalid_payload: messages[0]: queue is missing"},
			{"missing", 422, "no_destination: no such queue"},
			{"down", 503, "connection refused"},
			{"late", 412, "stale"},
		} {
			r := testkit.LocalRequest(http.MethodPost, "/actions/publish/"+phase, strings.NewReader(`{"messages":[{"queue":"`+c.queue+`","value":123}]}`))
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set("Idempotency-Key", transaction+"/1/"+phase)
			r.Header.Set("Assent-When", "after_commit")
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, r)
			if body, _ := io.ReadAll(w.Body); w.Code != c.status || !strings.Contains(string(body), c.text) {
				t.Errorf("%s of %q: got %d %s, want %d with %q", phase, c.queue, w.Code, body, c.status, c.text)
			}
		}
	}
	got := []float64{testutil.ToFloat64(p.messages), testutil.ToFloat64(p.bytes), testutil.ToFloat64(p.refusals.WithLabelValues("validate", "no_destination"))}
	if want := []float64{1, 3, 1}; !reflect.DeepEqual(got, want) {
		t.Errorf("messages, bytes and refusals: got %v, want %v", got, want)
	}
}

func TestRegistrationHasPublishActionAndStableIdentity(t *testing.T) {
	r := newPublisher(t, "events", nil).Registration("http://agent/assent")
	if a := r.Actions["publish"]; a.Do != "http://agent/assent/actions/publish/do" || a.Validate != "http://agent/assent/actions/publish/validate" || a.Undo != "" {
		t.Errorf("action: %+v", a)
	}
	if again, other := newPublisher(t, "events", nil).Identity(), newPublisher(t, "mail", nil).Identity(); r.Identity != again || r.Identity == other {
		t.Errorf("identity %q; after a restart %q; of another service %q", r.Identity, again, other)
	}
}
