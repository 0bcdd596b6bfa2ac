package telemetry_test

import (
	"encoding/hex"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/telemetry"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestDisablingOrInvalidSettingsYieldNoTracer(t *testing.T) {
	for setting, invalid := range map[string]bool{
		"OTEL_EXPORTER_OTLP_ENDPOINT=": false, "OTEL_SDK_DISABLED=TRUE": false, "OTEL_TRACES_EXPORTER=none": false,
		"OTEL_EXPORTER_OTLP_ENDPOINT=no scheme": true, "OTEL_EXPORTER_OTLP_PROTOCOL=grpc": true,
		"OTEL_TRACES_SAMPLER=some": true, "OTEL_TRACES_SAMPLER_ARG=5": true, "OTEL_TRACES_SAMPLER_ARG=NaN": true,
	} {
		t.Run(setting, func(t *testing.T) {
			newCollector(t)
			name, value, _ := strings.Cut(setting, "=")
			t.Setenv(name, value)
			tracer, err := telemetry.New(t.Context(), telemetry.Process{}, slog.New(slog.DiscardHandler))
			if tracer != nil || (err != nil) != invalid || invalid && !strings.Contains(err.Error(), name) {
				t.Errorf("New = %v, %v; want no tracer, and an error only for an invalid setting", tracer, err)
			}
		})
	}
}

func TestCallsOfAnAgentHaveSpans(t *testing.T) {
	c := newCollector(t)
	agent := newTracer(t, io.Discard).Handler("bank", http.NotFoundHandler())
	for _, route := range []string{"vote", "actions/publish/do", "actions/publish/undo", "actions/publish/validate"} {
		r := httptest.NewRequest(http.MethodPost, "/bank/"+route, nil)
		r.Header.Set("Traceparent", sampled)
		agent.ServeHTTP(httptest.NewRecorder(), r)
		c.span(clientSpan, "agent "+path.Base(route), "bank")
	}
}

func TestSamplingFollowsTheConfiguredSampler(t *testing.T) {
	newCollector(t)
	for _, c := range []struct {
		sampler, share, client string
		least, most            int // of 5,000
	}{
		{"", "", "", 30, 70},
		{"", "0.5", "", 2350, 2650},
		{"", "", sampled, 5000, 5000},
		{"", "1", notSampled, 0, 0},
		{"always_on", "", notSampled, 5000, 5000},
		{"always_off", "", sampled, 0, 0},
		{"parentbased_always_off", "", sampled, 5000, 5000},
	} {
		t.Setenv("OTEL_TRACES_SAMPLER", c.sampler)
		t.Setenv("OTEL_TRACES_SAMPLER_ARG", c.share)
		tracer, n := newTracer(t, io.Discard), 0
		for ms := range uint64(5000) {
			if tracer.Transaction(txnid.New(ms, [10]byte{}), c.client) != nil {
				n++
			}
		}
		if n < c.least || n > c.most {
			t.Errorf("%+v: %d are sampled", c, n)
		}
	}
}

// Leaders of different versions must derive the same ids.
func TestIDsArePinned(t *testing.T) {
	newCollector(t)
	t.Setenv("OTEL_TRACES_SAMPLER", "always_on")
	if got := newTracer(t, io.Discard).Transaction(txnid.ID{}, "").Context(); got != "00-374708fff7719dd5979ec875d56cd228-6f6d3cf7ec317a3b-01" {
		t.Error(got)
	}
}

func TestFollowUpTraceLinksToItsTransaction(t *testing.T) {
	c := newCollector(t)
	whole := newTracer(t, io.Discard).Transaction(txnid.ID{}, sampled)
	whole.LinkedRoot("1").Send(telemetry.SpanData{Name: "late"})
	s := c.span("", "late")
	if traceOf(s) == clientTrace || len(s.Links) != 1 || whole.Context() != "00-"+hex.EncodeToString(s.Links[0].TraceId)+"-"+hex.EncodeToString(s.Links[0].SpanId)+"-01" {
		t.Error(s)
	}
}

func TestDisabledTracingAllocatesNothing(t *testing.T) {
	off := newTracer(t, io.Discard)
	if n := testing.AllocsPerRun(100, func() {
		off.Transaction(txnid.ID{1}, sampled)
		off.StartAgentSpan("bank", "prepare", sampled)()
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
