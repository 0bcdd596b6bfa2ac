package telemetry

import (
	"cmp"
	"errors"
	"strings"

	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/assent-tx/assent/internal/text/input"
)

// defaultRatio is the default sampling ratio for transactions without a trace context.
const defaultRatio = "0.01"

func setting(name string) string { return strings.ToLower(value(name)) }

// exportEnabled reports whether the environment enables exporting spans.
func exportEnabled() (bool, error) {
	if value(exporterVariable("ENDPOINT")) == "" || setting("OTEL_SDK_DISABLED") == "true" || setting("OTEL_TRACES_EXPORTER") == "none" {
		return false, nil
	}
	if setting(exporterVariable("PROTOCOL")) == "grpc" {
		return false, errors.New("spans cannot be exported over gRPC: " +
			"set OTEL_EXPORTER_OTLP_PROTOCOL to http/protobuf, and use the collector's HTTP port, usually 4318")
	}
	return true, nil
}

// configuredSampler builds the sampler from the environment. The SDK's own sampler is private and runs
// only when a span is created, but participants need the decision earlier. Every supported sampler makes
// the same decision on every node.
func configuredSampler() (sdk.Sampler, error) {
	name, share := setting("OTEL_TRACES_SAMPLER"), setting("OTEL_TRACES_SAMPLER_ARG")
	if name == "" {
		name, share = "parentbased_traceidratio", cmp.Or(share, defaultRatio)
	}
	var s sdk.Sampler
	root, followsClient := strings.CutPrefix(name, "parentbased_")
	switch root {
	case "always_on":
		s = sdk.AlwaysSample()
	case "always_off":
		s = sdk.NeverSample()
	case "traceidratio":
		ratio, err := input.Float(cmp.Or(share, "1"))
		if err != nil || !(ratio >= 0 && ratio <= 1) {
			return nil, errors.New("OTEL_TRACES_SAMPLER_ARG is invalid: use a number from 0 to 1")
		}
		s = sdk.TraceIDRatioBased(ratio)
	default:
		return nil, errors.New("OTEL_TRACES_SAMPLER is invalid: use always_on, always_off or traceidratio, optionally prefixed with parentbased_")
	}
	if followsClient {
		s = sdk.ParentBased(s)
	}
	return s, nil
}
