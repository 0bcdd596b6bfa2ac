package main

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/assent-tx/assent/internal/telemetry"
)

// newTracer is nil unless the environment asks for traces. Platforms set these variables for all
// their programs, so what cannot be followed does not keep a coordinator from starting.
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

// traced gives spans to the calls that an agent's guard lets through.
func traced(g guard, service string, tracer *telemetry.Tracer) guard {
	return func(h http.Handler, registered string) http.Handler { return g(tracer.Handler(service, h), registered) }
}
