package telemetry

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"

	sdk "go.opentelemetry.io/otel/sdk/trace"
)

// defaultShare of the transactions without a trace context are traced.
const defaultShare = "0.01"

func setting(name string) string { return strings.ToLower(strings.TrimSpace(os.Getenv(name))) }

// wanted reports whether spans are to be sent. The exporter reads the endpoint itself, but would
// replace a bad one by its default.
func wanted() (bool, error) {
	endpoint := cmp.Or(setting("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), setting("OTEL_EXPORTER_OTLP_ENDPOINT"))
	if endpoint == "" || setting("OTEL_SDK_DISABLED") == "true" || setting("OTEL_TRACES_EXPORTER") == "none" {
		return false, nil
	}
	if u, err := url.Parse(endpoint); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return false, errors.New("OTEL_EXPORTER_OTLP_ENDPOINT or OTEL_EXPORTER_OTLP_TRACES_ENDPOINT is not a URL: write it like http://collector:4318")
	}
	if cmp.Or(setting("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), setting("OTEL_EXPORTER_OTLP_PROTOCOL")) == "grpc" {
		return false, errors.New("spans are not sent by gRPC: set OTEL_EXPORTER_OTLP_PROTOCOL to http/protobuf, and name the collector's port for HTTP, usually 4318")
	}
	return true, nil
}

// configuredSampler is read here because the SDK keeps its own to itself, and asks it only when a span
// is made: participants must be told before. Each of these gives the same answer on every node.
func configuredSampler() (sdk.Sampler, error) {
	name, share := setting("OTEL_TRACES_SAMPLER"), setting("OTEL_TRACES_SAMPLER_ARG")
	if name == "" {
		name, share = "parentbased_traceidratio", cmp.Or(share, defaultShare)
	}
	var s sdk.Sampler
	root, followsClient := strings.CutPrefix(name, "parentbased_")
	switch root {
	case "always_on":
		s = sdk.AlwaysSample()
	case "always_off":
		s = sdk.NeverSample()
	case "traceidratio":
		ratio, err := strconv.ParseFloat(cmp.Or(share, "1"), 64)
		if err != nil || !(ratio >= 0 && ratio <= 1) {
			return nil, fmt.Errorf("OTEL_TRACES_SAMPLER_ARG is %q: give a number from 0 to 1", share)
		}
		s = sdk.TraceIDRatioBased(ratio)
	default:
		return nil, fmt.Errorf("OTEL_TRACES_SAMPLER is %q: give always_on, always_off or traceidratio, with or without parentbased_ in front", name)
	}
	if followsClient {
		s = sdk.ParentBased(s)
	}
	return s, nil
}
