package driver

import (
	"cmp"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	otel "go.opentelemetry.io/otel/trace"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/telemetry"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Everything that a node puts into spans is in this file. Readers of traces are not authenticated by
// Assent, so spans contain only ids, registered names, labels and our own codes. They never contain
// payloads, results, keys, tokens or text from a participant.

// lateCall is how long after the decision a call still belongs to the transaction's trace. Collectors
// do not wait indefinitely for the rest of a trace.
const lateCall = time.Minute

// traceNotice sends the tracing spans that end with the shard's event e. It returns the span of the event's
// transaction, or nil if there is none or it is not sampled.
func (r *runner) traceNotice(e *shard.Notice) *telemetry.Span {
	if r.d.cfg.Tracer == nil {
		return nil
	}
	t := r.sh.State().Get(e.ID)
	if t == nil || t.NeverBegun {
		return nil
	}
	span := r.d.cfg.Tracer.Transaction(t.ID, t.TraceParent)
	switch {
	case span == nil:
	case e.Kind == shard.NoticeEnded:
		r.traceRecord(span, t)
	case e.Kind == shard.NoticeStep: // sent now, because the transaction's record does not keep the times of steps
		now := time.Now()
		span.Child(fmt.Sprint("step ", e.N)).Send(telemetry.SpanData{
			Name: "assent step locks", From: now.Add(-time.Duration(e.DurUs) * time.Microsecond), To: now,
		})
	}
	return span
}

// traceRecord sends the spans of an ended transaction and its phases. It uses the replicated record, so
// it also covers phases that ran under earlier leaders.
func (r *runner) traceRecord(span *telemetry.Span, t *txn.Txn) {
	phase := func(name string, fromMs, toMs uint64) {
		span.Child(name).Send(telemetry.SpanData{Name: name, From: unixMs(fromMs), To: unixMs(toMs)})
	}
	if waitedUntil := cmp.Or(t.GrantedMs, t.DecidedMs); !t.Interactive && waitedUntil > t.BeganMs {
		phase("assent lock wait", t.BeganMs, waitedUntil)
	}
	if t.GrantedMs != 0 {
		phase("assent decision", t.GrantedMs, t.DecidedMs)
	}
	if t.Ready() {
		phase("assent local commit", t.Local.ReadyMs, t.DecidedMs)
	}
	phase("assent finish", t.DecidedMs, t.EndedMs)

	f := telemetry.SpanData{
		Name: "assent transaction",
		Kind: otel.SpanKindServer,
		From: unixMs(t.BeganMs),
		To:   unixMs(t.EndedMs),
		Attributes: []attribute.KeyValue{
			attribute.String("assent.transaction", t.ID.String()), attribute.String("assent.outcome", t.Status.String()),
			attribute.Int("assent.branches", len(t.Branches)), attribute.Int("assent.shard", int(r.idx)),
		},
	}
	for name, value := range t.Labels.All() {
		f.Attributes = append(f.Attributes, attribute.String("assent.label."+name, value))
	}
	if t.Abort != nil {
		f.Failure = string(t.Abort.Reason)
		f.Attributes = append(f.Attributes, attribute.String("assent.abort.reason", f.Failure))
	}
	if t.Hazard() {
		f.Failure = "hazard"
	}
	span.Send(f)
}

// tracedCall is a call with a span. A nil *tracedCall stands for an untraced call.
type tracedCall struct {
	span *telemetry.Span
	from time.Time
}

// traceCall starts a span for the call and makes it the call's trace context. A call that is not sampled
// keeps the client's trace context.
func (r *runner) traceCall(c *rm.Call) *tracedCall {
	whole := r.d.cfg.Tracer.Transaction(c.Txn, c.TraceParent)
	if whole == nil {
		return nil
	}
	spanOf, now := whole.Child, time.Now()
	if t := r.sh.State().Get(c.Txn); t != nil && t.Status.Decided() && now.Sub(unixMs(t.DecidedMs)) > lateCall {
		spanOf = whole.LinkedRoot
	}
	span := spanOf(fmt.Sprintf("%s %d %d %d", c.Phase, c.Branch, c.Term, c.Attempt))
	c.TraceParent = span.Context()
	return &tracedCall{span: span, from: now}
}

// finish sends the call's span and returns it.
func (t *tracedCall) finish(c *rm.Call, res *rm.Result) *telemetry.Span {
	if t == nil {
		return nil
	}
	f := telemetry.SpanData{
		Name: "assent " + c.Phase.String(),
		Kind: otel.SpanKindClient,
		From: t.from,
		To:   time.Now(),
		Attributes: []attribute.KeyValue{
			attribute.String("assent.transaction", c.Txn.String()), attribute.String("assent.service", c.Service),
			attribute.Int("assent.branch", int(c.Branch)),
			attribute.Int("assent.attempt", int(c.Attempt)), attribute.String("assent.answer", res.Kind.String()),
		},
	}
	if c.Action != "" {
		f.Attributes = append(f.Attributes, attribute.String("assent.action", c.Action))
	}
	if res.Kind == rm.Indefinite || res.Kind == rm.Contradicts {
		f.Failure = cmp.Or(wire.Redact(res.Reason), res.Kind.String())
	}
	t.span.Send(f)
	return t.span
}

// measure observes a duration, with the span's trace as its exemplar if there is a span.
func measure(histogram prometheus.Observer, seconds float64, span *telemetry.Span) {
	if span == nil {
		histogram.Observe(seconds)
		return
	}
	histogram.(prometheus.ExemplarObserver).ObserveWithExemplar(seconds, prometheus.Labels{"trace_id": span.TraceID()})
}

// logOf returns the logger for lines about a transaction. It adds the trace id, if there is one.
func (d *Driver) logOf(span *telemetry.Span) *slog.Logger {
	if span == nil {
		return d.log
	}
	return d.log.With("trace_id", span.TraceID())
}
