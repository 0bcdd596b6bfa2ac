package telemetry_test

import (
	"bytes"
	"encoding/hex"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/assent-tx/assent/internal/node/telemetry"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	clientTrace  = "0af7651916cd43dd8448eb211c80319c"
	clientSpan   = "b7ad6b7169203331"
	sampled      = "00-" + clientTrace + "-" + clientSpan + "-01"
	notSampled   = "00-" + clientTrace + "-" + clientSpan + "-00"
	clientsState = "a=1,b=2"

	// canary appears in every payload, key, result and participant message.
	canary = "canary"
)

//tiers:race
func TestMain(m *testing.M) {
	for _, v := range os.Environ() { // nothing goes to a developer's own collector
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "OTEL_") {
			_ = os.Unsetenv(name)
		}
	}
	goleak.VerifyTestMain(m)
}

func newTracer(t *testing.T, log io.Writer) *telemetry.Tracer {
	t.Helper()
	tracer, err := telemetry.New(t.Context(), telemetry.Process{Service: "assent"}, slog.New(slog.NewTextHandler(log, nil)))
	testkit.NoError(t, err)
	t.Cleanup(tracer.Close)
	return tracer
}

// exportTo makes h the collector for tracers that are created afterwards.
func exportTo(t *testing.T, h http.HandlerFunc) {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", s.URL)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "10")
}

// collector receives OTLP. It fails the test if it sees the canary, or a span id twice.
type collector struct {
	t     *testing.T
	mu    sync.Mutex
	spans []*otlp.Span
}

func newCollector(t *testing.T) *collector {
	c := &collector{t: t}
	exportTo(t, c.receive)
	return c
}

func (c *collector) receive(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // its tracer has given up
	}
	var data otlp.TracesData
	if err := proto.Unmarshal(body, &data); err != nil || r.URL.Path != "/v1/traces" || bytes.Contains(body, []byte(canary)) {
		c.t.Errorf("%s got %v, %v", r.URL.Path, &data, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, process := range data.ResourceSpans {
		for _, s := range process.ScopeSpans[0].Spans {
			if s.EndTimeUnixNano < s.StartTimeUnixNano || slices.ContainsFunc(c.spans, func(o *otlp.Span) bool { return idOf(o) == idOf(s) }) {
				c.t.Errorf("span ends before it starts, or is a duplicate: %v", s)
			}
			c.spans = append(c.spans, s)
		}
	}
}

// span waits for a span by its parent's id, its name, and values of its attributes.
func (c *collector) span(parent, name string, values ...string) (found *otlp.Span) {
	c.t.Helper()
	testkit.Await(c.t, name+" "+strings.Join(values, " "), func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return slices.ContainsFunc(c.spans, func(s *otlp.Span) bool {
			missing := slices.Clone(values)
			for _, a := range s.Attributes {
				missing = slices.DeleteFunc(missing, func(v string) bool { return v == a.Value.GetStringValue() })
			}
			found = s
			return s.Name == name && hex.EncodeToString(s.ParentSpanId) == parent && len(missing) == 0
		})
	})
	return found
}

// child is like span, and also checks that the span is in its parent's trace.
func (c *collector) child(parent *otlp.Span, name string, values ...string) *otlp.Span {
	c.t.Helper()
	s := c.span(idOf(parent), name, values...)
	if traceOf(s) != traceOf(parent) {
		c.t.Errorf("%s is in trace %s, its parent in %s", name, traceOf(s), traceOf(parent))
	}
	return s
}

func idOf(s *otlp.Span) string    { return hex.EncodeToString(s.SpanId) }
func traceOf(s *otlp.Span) string { return hex.EncodeToString(s.TraceId) }
