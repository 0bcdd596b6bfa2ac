package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A participant gets the payload as the client wrote it, except for whitespace.
func TestPayloadsArePreservedVerbatim(t *testing.T) {
	const payload = `{"z":"\u003c<é\u00e9\/` + "\u2028" + `","a":1.0e3,"n":12345678901234567890123.10,"s":"  two  "}`
	if taken, err := compactPayload([]byte(payload), "payload"); err != nil || string(taken) != payload {
		t.Errorf("got %s, %v", taken, err)
	}
}

// A result in Latin-1 must not make the responses that contain it unreadable.
func TestNonUTF8ResultsDoNotBreakResponses(t *testing.T) {
	for result, want := range map[string]string{
		"\"Z\xfcrich\"": `"Z\ufffdrich"`, `"\ud800"`: `"\ufffd"`, "[{\"a\":\"\xff\",\"a\":1.50}]": `[{"a":"\ufffd","a":1.50}]`, // replaced
		`"\ud83d\ude00 \u003c"`: `"\ud83d\ude00 \u003c"`, `"Zürich"`: `"Zürich"`, `{"a":1,"a":2}`: `{"a":1,"a":2}`, // as they are
	} {
		f := &talkative{fake: &fake{ready: true}, step: returned(someID, 1)}
		f.step.StepResults = [][]byte{[]byte(result)}
		f.submit = func(context.Context, wire.Submission) (wire.Transaction, error) {
			tx := returned(someID, 1)
			tx.Branches[0].Results = [][]byte{[]byte(result)}
			return tx, nil
		}
		s := newServer(t, f, Limits{})
		for path, body := range map[string]string{
			"/v1/transactions": someBody, "/v1/transactions/" + someID + "/operations": `{"step":1,"operations":[{"service":"a","payload":1,"when":"now"}]}`,
		} {
			w := send(t, s, http.MethodPost, path, body)
			text := strings.ReplaceAll(w.Body.String(), "\ufffd", `\ufffd`)
			if !utf8.ValidString(w.Body.String()) || !json.Valid(w.Body.Bytes()) || !strings.Contains(text, `"results":[`+want+`]`) {
				t.Errorf("%q at %s: %q", result, path, text)
			}
		}
	}
}

// FuzzSubmission checks what can be decoded: a payload that passes is the same JSON,
// compact, and compacting it again changes nothing.
func FuzzSubmission(f *testing.F) {
	f.Add([]byte(someBody))
	f.Add([]byte(`{"operations":[{"service":"a","payload": { "n" : 9007199254740993 , "s":" \" " } }]}`))
	limits := DefaultLimits()
	f.Fuzz(func(t *testing.T, data []byte) {
		var b rest.SubmitBody
		if rest.Decode(data, &b) != nil {
			return
		}
		s, err := limits.submission(&b, "")
		if err != nil {
			var e *reason.Error
			if !errors.As(err, &e) || e.Message == "" {
				t.Fatalf("rejected without a reason: %v", err)
			}
			return
		}
		for _, op := range s.Operations {
			again, err := compactPayload(bytes.Clone(op.Payload), "payload")
			if err != nil || !reflect.DeepEqual(again, op.Payload) {
				t.Fatalf("payload %q compacts to %q (%v)", op.Payload, again, err)
			}
			if len(op.Payload) == 0 || len(op.Payload) > len(data) {
				t.Fatalf("payload of %d bytes from a body of %d", len(op.Payload), len(data))
			}
		}
	})
}

func TestDurationParametersAndHeadersAcceptDays(t *testing.T) {
	f := &fake{}
	s := newServer(t, f, Limits{MaxTimeout: 48 * time.Hour})
	w := send(t, s, "GET", "/v1/transactions?older_than=30d", "", rest.TimeoutHeader, "1d")
	if w.Code != 200 || f.queries[0].OlderThan != 30*24*time.Hour {
		t.Errorf("%d %s %+v", w.Code, w.Body, f.queries)
	}
}
