package assent

import (
	"context"
	"net/http"
	"strings"
)

// tracer holds Config.Trace: as a field of Client, a function would make that incomparable.
type tracer struct {
	inject func(context.Context, http.Header)
}

// of is the W3C trace context of ctx.
func (t *tracer) of(ctx context.Context) (parent, state string) {
	if t.inject == nil {
		return "", ""
	}
	h := http.Header{}
	t.inject(ctx, h)
	return sendable(h.Get("Traceparent")), sendable(strings.Join(h.Values("Tracestate"), ","))
}

// maxTraceBytes is far more than the coordinator passes on, and less than it takes of headers.
const maxTraceBytes = 4 << 10

// sendable drops a header's value that would make the request fail: a trace is not worth that.
func sendable(value string) string {
	if len(value) > maxTraceBytes || strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r > '~' }) {
		return ""
	}
	return value
}
