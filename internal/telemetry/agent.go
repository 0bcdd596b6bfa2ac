package telemetry

import (
	"crypto/rand"
	"net/http"
	"path"
	"time"

	"go.opentelemetry.io/otel/attribute"
	otel "go.opentelemetry.io/otel/trace"

	"github.com/assent-tx/assent/internal/trace"
)

// Answering begins an agent's span below the trace context of a call, and returns what ends it. An
// agent begins no trace itself.
func (t *Tracer) Answering(service, phase, kept string) (end func()) {
	if t == nil || kept == "" {
		return func() {}
	}
	span := t.below(kept, []byte(rand.Text())) // one call may arrive twice
	if span == nil {
		return func() {}
	}
	from := time.Now()
	return func() {
		span.Send(Facts{
			Name: "agent " + phase, Kind: otel.SpanKindServer, From: from, To: time.Now(),
			Attributes: []attribute.KeyValue{attribute.String("assent.service", service)},
		})
	}
}

// Handler gives a span to each call that the agent of a service gets over HTTP.
func (t *Tracer) Handler(service string, h http.Handler) http.Handler {
	if t == nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch phase := path.Base(r.URL.Path); phase {
		case "execute", "prepare", "commit", "rollback", "status": // callers do not get to name spans
			defer t.Answering(service, phase, trace.Of(r.Header["Traceparent"], r.Header["Tracestate"]))()
		}
		h.ServeHTTP(w, r)
	})
}
