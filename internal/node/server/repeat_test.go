package server

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestRejectionOfAProxysRepeatIsAnUnknownOutcome(t *testing.T) {
	for _, c := range []struct {
		attempt         string
		rejection, want reason.Code
	}{
		{"1", reason.Overloaded, reason.Overloaded},
		{"many", reason.Overloaded, reason.Overloaded},
		{"2", reason.Overloaded, reason.OutcomeUnknown},
		{"10", reason.NotReady, reason.OutcomeUnknown},
		{"2", reason.IDConflict, reason.IDConflict}, // it applies to every attempt
	} {
		s := newServer(t, &fake{submit: func(context.Context, wire.Submission) (wire.Transaction, error) {
			return wire.Transaction{}, reason.New(c.rejection, "", "no")
		}}, Limits{})
		for _, route := range []string{"", ":batch"} {
			w := postWithHeader(t, s, route, headerPayment, attemptHeader, c.attempt)
			got := w.Body.String() + w.Header().Get("Retry-After")
			if !strings.Contains(got, `"reason":"`+string(c.want)) || c.want == reason.OutcomeUnknown && strings.Contains(got, "RetryInfo") {
				t.Errorf("%+v at %q: %s", c, route, got)
			}
		}
		_, err := assentv1.NewTransactionServiceClient(dial(t, s)).SubmitTransaction(
			metadata.AppendToOutgoingContext(testContext(t), attemptHeader, c.attempt),
			&assentv1.SubmitTransactionRequest{Operations: []*assentv1.Operation{{Service: "a", Payload: []byte("1")}}})
		if status.Code(err) != wireCodes[c.want].grpc {
			t.Errorf("%+v over gRPC: %v", c, err)
		}
	}
}

func TestRepeatThatTheGateRejectsIsUnknownOnlyIfItWrites(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	s.expect(t, http.StatusGatewayTimeout, "", "POST /v1/transactions", headerPayment, attemptHeader, "2")
	s.expect(t, http.StatusUnauthorized, "", "GET /v1/transactions/"+someID, "", attemptHeader, "2")
}
