package main

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/assent-tx/assent/internal/node/telemetry"
)

// newTracer returns nil unless the environment enables tracing. Platforms set these variables for every
// program that they run, so an unsupported setting is logged and does not prevent startup.
func newTracer(ctx context.Context, service, instance string, log *slog.Logger) *telemetry.Tracer {
	tracer, err := telemetry.New(ctx, telemetry.Process{Service: service, Instance: instance, Version: version()}, log)
	switch {
	case err != nil:
		log.Error("tracing is off", "error", err)
	case tracer != nil:
		log.Info("tracing is on")
	}
	return tracer
}

// traced extends an agent's guard to record a span for each call that it accepts.
func traced(g guard, service string, tracer *telemetry.Tracer) guard {
	return func(h http.Handler, registered string) http.Handler { return g(tracer.Handler(service, h), registered) }
}
