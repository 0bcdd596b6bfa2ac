package telemetry

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"golang.org/x/net/http/httpguts"

	"github.com/assent-tx/assent/internal/text/input"
)

const (
	otlpPrefix  = "OTEL_EXPORTER_OTLP_"
	maxQueued   = 1_000_000 // the SDK allocates its whole queue up front
	maxPEMBytes = 1 << 20
)

// A normalizer converts a value to what the libraries expect. Its error describes the expected format and
// never quotes the value, because a key may have been put into any variable.
type normalizer func(string) (string, error)

// variable is an environment variable that the OpenTelemetry libraries read directly.
type variable struct {
	name      string
	normalize normalizer
	// essential means that an invalid value keeps tracing off. Other variables fall back to their default.
	essential bool
}

func variables() []variable {
	limit := integer(math.MinInt32, math.MaxInt32) // negative means unlimited
	return []variable{
		{exporterVariable("ENDPOINT"), endpoint, true},
		{exporterVariable("HEADERS"), headers, true},
		{exporterVariable("PROTOCOL"), oneOf("http/protobuf", "http/json"), false},
		{exporterVariable("COMPRESSION"), oneOf("gzip", "none"), false},
		{exporterVariable("INSECURE"), oneOf("true", "false"), false},
		{exporterVariable("TIMEOUT"), milliseconds(0), false},
		{"OTEL_SERVICE_NAME", func(s string) (string, error) { return s, nil }, false},
		{"OTEL_RESOURCE_ATTRIBUTES", attributes, true},
		{"OTEL_BSP_SCHEDULE_DELAY", milliseconds(1), false},
		{"OTEL_BSP_EXPORT_TIMEOUT", milliseconds(0), false},
		{"OTEL_BSP_MAX_QUEUE_SIZE", integer(1, maxQueued), false},
		{"OTEL_BSP_MAX_EXPORT_BATCH_SIZE", integer(1, maxQueued), false},
		{"OTEL_ATTRIBUTE_COUNT_LIMIT", limit, false},
		{"OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", limit, false},
		{"OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", limit, false},
		{"OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT", limit, false},
		{"OTEL_SPAN_EVENT_COUNT_LIMIT", limit, false},
		{"OTEL_SPAN_LINK_COUNT_LIMIT", limit, false},
		{"OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT", limit, false},
		{"OTEL_LINK_ATTRIBUTE_COUNT_LIMIT", limit, false},
	}
}

func value(name string) string { return input.Value(os.Getenv(name)) }

// exporterVariable names the variable that applies: the one for traces overrides the one for all signals.
func exporterVariable(suffix string) string {
	if name := otlpPrefix + "TRACES_" + suffix; value(name) != "" {
		return name
	}
	return otlpPrefix + suffix
}

// prepareLibraries normalizes this process's variables to the form that the libraries accept, and
// silences the libraries. Otherwise they print unparsable values to standard error, including keys, and
// panic on a negative size.
func prepareLibraries(log *slog.Logger) error {
	otel.SetLogger(logr.Discard())
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(error) {})) // type exporter logs failed exports
	for _, entry := range os.Environ() {
		// A pair of quotes or a carriage return must not override the variable for all signals.
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "OTEL_") && value(name) == "" {
			if err := os.Unsetenv(name); err != nil {
				return err
			}
		}
	}
	for _, v := range variables() {
		text := value(v.name)
		if text == "" {
			continue
		}
		text, err := v.normalize(text)
		switch {
		case err != nil && v.essential:
			return fmt.Errorf("%s is invalid: %w", v.name, err)
		case err != nil:
			log.Warn("a tracing variable is invalid and ignored", "variable", v.name, "hint", err)
			err = os.Unsetenv(v.name)
		default:
			err = os.Setenv(v.name, text)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", v.name, err)
		}
	}
	return nil
}

func endpoint(s string) (string, error) {
	if u, err := url.Parse(s); err != nil || u.Hostname() == "" || !input.Host(u.Host) || u.Scheme != "http" && u.Scheme != "https" {
		return "", errors.New("write a URL like http://collector:4318")
	}
	return s, nil
}

func oneOf(choices ...string) normalizer {
	return func(s string) (string, error) {
		s = strings.ToLower(s)
		if !slices.Contains(choices, s) {
			return "", errors.New("write " + strings.Join(choices, " or "))
		}
		return s, nil
	}
}

func integer(least, most int64) normalizer {
	return func(s string) (string, error) {
		digits, _ := input.Integer(s) // empty if invalid
		n, err := strconv.ParseInt(digits, 0, 64)
		if err != nil || n < least || n > most {
			return "", fmt.Errorf("write a whole number from %d to %d", least, most)
		}
		return strconv.FormatInt(n, 10), nil
	}
}

// milliseconds accepts the standard's bare number, or a duration with a unit.
func milliseconds(least int64) normalizer {
	return func(s string) (string, error) {
		if d, err := input.Duration(s); err == nil {
			s = strconv.FormatInt(d.Milliseconds(), 10)
		}
		s, err := integer(least, (365 * 24 * time.Hour).Milliseconds())(s)
		if err != nil {
			return "", fmt.Errorf("write milliseconds or a duration such as 10s, from %dms to 365d", least)
		}
		return s, nil
	}
}

// pair is an entry of a list such as "a=1,b=2".
type pair struct{ name, value string }

// pairs splits a list at its commas, and each entry at the first of the separators.
func pairs(s, separators string) (list []pair, err error) {
	for i, entry := range input.List(s) {
		at := strings.IndexAny(entry, separators)
		if at <= 0 {
			return nil, fmt.Errorf("entry %d is not name=value; commas separate the entries", i+1)
		}
		p := pair{input.Value(entry[:at]), input.Value(entry[at+1:])}
		if decoded, err := url.PathUnescape(p.value); err == nil { // otherwise the % is meant literally
			p.value = decoded
		}
		list = append(list, p)
	}
	return list, nil
}

func joined(list []pair) string {
	var entries []string
	for _, p := range list {
		entries = append(entries, p.name+"="+url.PathEscape(p.value))
	}
	return strings.Join(entries, ",")
}

func attributes(s string) (string, error) {
	list, err := pairs(s, "=")
	return joined(list), err
}

// headers also accepts "Name: value", as headers are written everywhere else.
func headers(s string) (string, error) {
	list, err := pairs(s, "=:")
	for i, p := range list {
		if !httpguts.ValidHeaderFieldName(p.name) || !httpguts.ValidHeaderFieldValue(strings.TrimSpace(p.value)) {
			return "", fmt.Errorf("entry %d is not an HTTP header: write it like Authorization=Bearer KEY", i+1)
		}
	}
	return joined(list), err
}

// headerMask masks the keys in the configured headers, which a collector may echo in an error response.
func headerMask() *strings.Replacer {
	const minKeyBytes = 8
	list, _ := pairs(value(exporterVariable("HEADERS")), "=") // prepareLibraries has validated them
	var replacements []string
	for _, p := range list {
		for word := range strings.FieldsSeq(p.value) {
			if len(word) >= minKeyBytes {
				replacements = append(replacements, word, "***")
			}
		}
	}
	return strings.NewReplacer(replacements...)
}

// collectorTLS reads the files that the variables name; it returns nil if there are none. Errors omit
// the cause, since it quotes the file name, and a variable may hold the key instead of a name.
func collectorTLS() (*tls.Config, error) {
	ca, cert, key := exporterVariable("CERTIFICATE"), exporterVariable("CLIENT_CERTIFICATE"), exporterVariable("CLIENT_KEY")
	secure := strings.HasPrefix(setting(exporterVariable("ENDPOINT")), "https:")
	if !secure || value(ca)+value(cert)+value(key) == "" {
		return nil, nil //nolint:nilnil // the exporter's default applies
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if value(ca) != "" {
		config.RootCAs = x509.NewCertPool()
		if text, err := input.ReadFile(value(ca), maxPEMBytes); err != nil || input.AddAuthorities(config.RootCAs, text) != nil {
			return nil, fmt.Errorf("%s is invalid: name a readable file of PEM certificates", ca)
		}
	}
	if value(cert)+value(key) != "" {
		own, err := input.AnyKeyPair(value(cert), value(key))
		if err != nil {
			return nil, fmt.Errorf("%s or %s is invalid: name readable PEM files of a certificate and its key, without a passphrase", cert, key)
		}
		config.Certificates = []tls.Certificate{*own}
	}
	return config, nil
}
