package server

import (
	"context"
	"net/http"

	"google.golang.org/grpc/metadata"

	"github.com/assent-tx/assent/internal/protocol/trace"
)

// traceOf returns the trace context of a REST request.
func traceOf(h http.Header) string { return trace.Of(h["Traceparent"], h["Tracestate"]) }

// traceOfCall returns the trace context of a gRPC call.
func traceOfCall(ctx context.Context) string {
	return trace.Of(metadata.ValueFromIncomingContext(ctx, "traceparent"), metadata.ValueFromIncomingContext(ctx, "tracestate"))
}
