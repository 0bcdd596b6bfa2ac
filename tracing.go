package assent

import (
	"context"
	"net/http"
	"strings"
)

// tracer wraps Config.Trace, because a func field would make Client incomparable.
type tracer struct {
	inject func(context.Context, http.Header)
}

// of returns the W3C trace context of ctx.
func (t *tracer) of(ctx context.Context) (parent, state string) {
	if t.inject == nil {
		return "", ""
	}
	h := http.Header{}
	t.inject(ctx, h)
	return sendable(h.Get("Traceparent")), sendable(strings.Join(h.Values("Tracestate"), ","))
}

// maxTraceBytes is far above what the coordinator propagates, and below its limit on header size.
const maxTraceBytes = 4 << 10

// sendable returns value, or "" if it would make the request fail. Tracing must not break a request.
func sendable(value string) string {
	if len(value) > maxTraceBytes || strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r > '~' }) {
		return ""
	}
	return value
}
