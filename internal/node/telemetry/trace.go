package telemetry

import (
	"context"
	"crypto/sha256"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	otel "go.opentelemetry.io/otel/trace"

	"github.com/assent-tx/assent/internal/protocol/trace"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Span identifies a span of a sampled transaction. The span need not have started yet. It is immutable.
type Span struct {
	tracer       *Tracer
	self, parent otel.SpanContext
	links        []otel.Link
	state        string // the client's tracestate
}

// SpanData holds the contents of a span.
type SpanData struct {
	Name       string
	Kind       otel.SpanKind // zero means internal
	From, To   time.Time
	Failure    string // empty on success
	Attributes []attribute.KeyValue
}

// Transaction returns the span of a whole transaction, as a child of the trace context in its record, if
// any. It returns nil if the transaction is not sampled.
func (t *Tracer) Transaction(id txnid.ID, stored string) *Span {
	return t.childSpan(stored, id[:])
}

// childSpan returns a span under the stored trace context, with ids derived from seed, or nil if not sampled.
func (t *Tracer) childSpan(stored string, seed []byte) *Span {
	if t == nil {
		return nil
	}
	ctx := context.Background()
	header, state := trace.Split(stored)
	if header != "" {
		ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": header, "tracestate": state})
	}
	parent := otel.SpanContextFromContext(ctx)
	self := derive(parent, seed)
	if t.sampler.ShouldSample(sdk.SamplingParameters{ParentContext: ctx, TraceID: self.TraceID()}).Decision != sdk.RecordAndSample {
		return nil
	}
	return &Span{tracer: t, self: self, parent: parent, state: state}
}

// derive computes the ids of a span. Nodes of all versions must agree on them.
func derive(parent otel.SpanContext, seed []byte) otel.SpanContext {
	sum := sha256.Sum256(seed)
	if !parent.IsValid() {
		parent = parent.WithTraceID(otel.TraceID(sum[:16]))
	}
	return parent.WithSpanID(otel.SpanID(sum[16:24])).WithTraceFlags(parent.TraceFlags().WithSampled(true)).WithRemote(false)
}

func (s *Span) seed(which string) []byte {
	id := s.self.SpanID()
	return append(id[:], which...)
}

// Child returns a child span of s. The same argument always yields the same span.
func (s *Span) Child(which string) *Span {
	return &Span{tracer: s.tracer, self: derive(s.self, s.seed(which)), parent: s.self, state: s.state}
}

// LinkedRoot is like Child, but starts a new trace with a link to s.
func (s *Span) LinkedRoot(which string) *Span {
	return &Span{tracer: s.tracer, self: derive(otel.SpanContext{}, s.seed(which)), links: []otel.Link{{SpanContext: s.self}}}
}

// TraceID returns the span's trace id in hexadecimal.
func (s *Span) TraceID() string { return s.self.TraceID().String() }

// Context returns the trace context for children of s, in the format of trace.Of.
func (s *Span) Context() string {
	parent := "00-" + s.TraceID() + "-" + s.self.SpanID().String() + "-" + s.self.TraceFlags().String()
	return trace.Of([]string{parent}, []string{s.state})
}

// Send queues the span for the collector.
func (s *Span) Send(f SpanData) {
	ctx := context.WithValue(otel.ContextWithSpanContext(context.Background(), s.parent), fixedIDs{}, s)
	_, span := s.tracer.tracer.Start(ctx, f.Name,
		otel.WithSpanKind(f.Kind), otel.WithTimestamp(f.From), otel.WithAttributes(f.Attributes...), otel.WithLinks(s.links...))
	if f.Failure != "" {
		span.SetStatus(codes.Error, f.Failure)
	}
	span.End(otel.WithTimestamp(f.To))
}

// fixedIDs makes the SDK use the ids of the Span in the context. It is also that Span's context key.
type fixedIDs struct{}

func (g fixedIDs) NewIDs(ctx context.Context) (otel.TraceID, otel.SpanID) {
	s := ctx.Value(g).(*Span)
	return s.self.TraceID(), s.self.SpanID()
}

func (g fixedIDs) NewSpanID(ctx context.Context, _ otel.TraceID) otel.SpanID {
	_, id := g.NewIDs(ctx)
	return id
}
