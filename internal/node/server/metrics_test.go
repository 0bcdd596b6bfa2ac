package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type fullInbox struct{ *fake }

func (fullInbox) Service(context.Context, string) (wire.Service, error) {
	return wire.Service{}, flow.ShardInbox.Reject()
}

// An agent that shuts down cancels its requests, which must not make the status report an overload.
func TestCanceledRequestDoesNotCountAsRejected(t *testing.T) {
	reg, rejected := prometheus.NewRegistry(), 0
	s, err := New(Config{Coordinator: fullInbox{&fake{ready: true}}, Registerer: reg, Gatherer: reg, OnReject: func(reason.Code) { rejected++ }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for want, ctx := range []context.Context{canceled, t.Context()} {
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/v1/services/bank", nil))
		if w.Code != http.StatusTooManyRequests || rejected != want {
			t.Errorf("status %d and %d rejections, want 429 and %d", w.Code, rejected, want)
		}
	}
}
