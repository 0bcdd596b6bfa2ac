package server

import (
	"net/http"
	"testing"

	"google.golang.org/grpc/metadata"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/protocol/trace"
)

// A transaction inherits its client's trace context over either protocol.
func TestTransactionInheritsTheClientsTraceContext(t *testing.T) {
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	f := &fake{}
	s := newServer(t, f, Limits{})
	for _, path := range []string{"/v1/transactions", "/v1/transactions:begin"} {
		body := operations(`{"service":"a","payload":1}`)
		if path != "/v1/transactions" {
			body = ""
		}
		if w := send(t, s, http.MethodPost, path, body, "Traceparent", parent, "Tracestate", "a=1 , b=2"); w.Code != http.StatusOK {
			t.Fatal(w.Body)
		}
	}
	ctx := metadata.AppendToOutgoingContext(testContext(t), "traceparent", parent, "tracestate", "a=1", "tracestate", "b=2")
	c := assentv1.NewTransactionServiceClient(dial(t, s))
	if _, err := c.SubmitTransaction(ctx, &assentv1.SubmitTransactionRequest{Operations: []*assentv1.Operation{{Service: "a", Payload: []byte("1")}}}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.BeginTransaction(ctx, &assentv1.BeginTransactionRequest{}); err != nil {
		t.Fatal(err)
	}
	kept := []string{f.submits[0].TraceParent, f.submits[1].TraceParent, f.begins[0].TraceParent, f.begins[1].TraceParent}
	for i, k := range kept {
		if p, state := trace.Split(k); p != parent || state != "a=1,b=2" {
			t.Errorf("request %d: %q, %q", i, p, state)
		}
	}
}
