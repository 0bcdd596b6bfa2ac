// Package telemetry sends the spans of transactions to an OpenTelemetry collector.
//
// No span is kept open. Each is created after it has ended, and its ids and sampling decision are derived
// from the transaction's record. A new leader therefore continues the same trace without any handover.
// The caller decides what goes into a span (spans.go in internal/node/driver).
//
// Start with trace.go, which builds the trace of one transaction.
package telemetry

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	otel "go.opentelemetry.io/otel/trace"
)

const (
	// exportInterval is shorter than the standard's 5 s, because a killed node loses its unsent spans.
	exportInterval = time.Second
	// closeTimeout is how long Close waits for the collector to accept the last spans.
	closeTimeout = 2 * time.Second
)

// Process identifies the source of the spans. OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES override it.
type Process struct{ Service, Instance, Version string }

// Tracer creates spans and exports them in the background. It never waits for the collector, and drops
// spans when its queue is full. A nil *Tracer traces nothing.
type Tracer struct {
	provider      *sdk.TracerProvider
	tracer        otel.Tracer
	sampler       sdk.Sampler
	cancelExports context.CancelFunc
}

// New returns the Tracer that the OTEL_* variables configure, or nil if they do not enable tracing.
func New(ctx context.Context, p Process, log *slog.Logger) (*Tracer, error) {
	if on, err := exportEnabled(); !on {
		return nil, err
	}
	sampler, err := configuredSampler()
	if err != nil {
		return nil, err
	}
	if err := prepareLibraries(log); err != nil {
		return nil, err
	}
	var options []otlptracehttp.Option
	if config, err := collectorTLS(); err != nil {
		return nil, err
	} else if config != nil {
		options = append(options, otlptracehttp.WithTLSClientConfig(config))
	}
	self, err := resource.New(ctx, resource.WithAttributes(
		attribute.String("service.name", p.Service), attribute.String("service.instance.id", p.Instance),
		attribute.String("service.version", p.Version),
	), resource.WithFromEnv())
	if err != nil {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w", err)
	}
	otlp, err := otlptracehttp.New(ctx, options...)
	if err != nil {
		return nil, err
	}
	var batches []sdk.BatchSpanProcessorOption
	if value("OTEL_BSP_SCHEDULE_DELAY") == "" {
		batches = append(batches, sdk.WithBatchTimeout(exportInterval))
	}
	life, cancelExports := context.WithCancel(context.WithoutCancel(ctx))
	provider := sdk.NewTracerProvider(
		sdk.WithBatcher(&exporter{SpanExporter: otlp, lifetime: life, log: log, mask: headerMask()}, batches...),
		sdk.WithResource(self), sdk.WithIDGenerator(fixedIDs{}),
		sdk.WithSampler(sdk.AlwaysSample()), // unsampled spans never reach the SDK
	)
	return &Tracer{
		provider:      provider,
		tracer:        provider.Tracer("github.com/assent-tx/assent"),
		sampler:       sampler,
		cancelExports: cancelExports,
	}, nil
}

// Close flushes the remaining spans, waiting at most closeTimeout for the collector.
func (t *Tracer) Close() {
	if t == nil {
		return
	}
	defer t.cancelExports()
	defer time.AfterFunc(closeTimeout, t.cancelExports).Stop()
	_ = t.provider.Shutdown(context.Background()) // the exporter has already logged any failure
}

// exporter logs when exports start and stop failing, rather than every failure.
type exporter struct {
	sdk.SpanExporter
	lifetime context.Context //nolint:containedctx // ends every export at Close
	log      *slog.Logger
	mask     *strings.Replacer
	failing  atomic.Bool
}

func (e *exporter) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.lifetime, cancel)()
	err := e.SpanExporter.ExportSpans(ctx, spans)
	switch failed := e.failing.Swap(err != nil); {
	case err != nil && !failed:
		e.log.Warn("dropping spans: the collector is not accepting them", "error", e.mask.Replace(err.Error()),
			"hint", "OTEL_EXPORTER_OTLP_ENDPOINT must point to OTLP over HTTP, usually on port 4318; transactions are not affected")
	case err == nil && failed:
		e.log.Info("the collector is accepting spans again")
	}
	return nil
}
