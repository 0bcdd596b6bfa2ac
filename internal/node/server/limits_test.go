package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestSilentConnectionsAreClosed(t *testing.T) {
	const short, unfinished = 50 * time.Millisecond, "GET /v1/services HTTP/1.1\r\nHost: localhost\r\n"
	for name, c := range map[string]struct {
		limits Limits
		sent   string
	}{
		"within the headers": {Limits{ReadHeaderTimeout: short, ReadTimeout: time.Hour, IdleTimeout: time.Hour}, unfinished},
		"after a request":    {Limits{ReadHeaderTimeout: time.Hour, ReadTimeout: time.Hour, IdleTimeout: short}, unfinished + "\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			url, _ := serve(t, newServer(t, &fake{}, c.limits))
			conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
			// On a slow machine, the server may close first and reset the connection. Only a timeout is a failure.
			_, _ = io.WriteString(conn, c.sent)
			_, err = io.Copy(io.Discard, conn)
			if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
				t.Error("the connection is still open")
			}
		})
	}
}

func TestReadsAreRejectedAnEighthAboveTheRequestLimit(t *testing.T) {
	s := newServer(t, &fake{}, Limits{MaxRequestsInFlight: 80})
	for inFlight, want := range map[int64]int{89: http.StatusOK, 90: http.StatusTooManyRequests} {
		s.admission.requests.Store(inFlight)
		if w := send(t, s, "GET", "/v1/transactions/"+someID, ""); w.Code != want {
			t.Errorf("beside %d requests: got %d, want %d", inFlight, w.Code, want)
		}
	}
	s.admission.requests.Store(0)
}

func TestErrorsOmitResultsWhenUnreadResponsesFillTheirMemory(t *testing.T) {
	f := &fake{submit: func(context.Context, wire.Submission) (wire.Transaction, error) {
		return returned(someID, mib/2), reason.New(reason.OutcomeUnknown, "retry", "no decision yet")
	}}
	s := newServer(t, f, Limits{MaxResponseBytesInFlight: mib})
	for unread, want := range map[int64]bool{0: false, mib: true} {
		s.responses.writeBytes.Store(unread)
		w := send(t, s, "POST", "/v1/transactions", someBody)
		omitted := strings.Contains(w.Body.String(), `"results_omitted":true`)
		if w.Code != http.StatusGatewayTimeout || omitted != want {
			t.Errorf("with %d bytes unread: status %d, results omitted: %t", unread, w.Code, omitted)
		}
	}
}

func TestLargeStepsMayExceedTheLimitOnBodiesByAnEighth(t *testing.T) {
	for bytes, want := range map[int64]bool{mib: true, mib + 1: false} {
		a := admission{limits: &Limits{MaxRequestsInFlight: 1, MaxRequestBytesInFlight: 8 * mib}}
		a.bytes.Store(8 * mib)
		if _, err := a.enter(step, bytes); (err == nil) != want {
			t.Errorf("a step of %d bytes: got %v, want accepted = %t", bytes, err, want)
		}
	}
}

func TestSmallResponsesKeepResultsWhenUnreadResponsesFillTheirMemory(t *testing.T) {
	for bytes, want := range map[int]bool{60 << 10: false, 70 << 10: true} {
		f := &fake{submit: func(context.Context, wire.Submission) (wire.Transaction, error) { return returned(someID, bytes), nil }}
		s := newServer(t, f, Limits{MaxResponseBytesInFlight: mib})
		s.responses.writeBytes.Store(mib)
		w := send(t, s, "POST", "/v1/transactions", someBody)
		omitted := strings.Contains(w.Body.String(), `"results_omitted":true`)
		if w.Code != http.StatusOK || omitted != want {
			t.Errorf("%d bytes of results: status %d, results omitted: %t", bytes, w.Code, omitted)
		}
	}
}
