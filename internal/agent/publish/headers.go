package publish

import (
	"encoding/json/v2"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/trace"
	"github.com/assent-tx/assent/participant"
)

// The headers that the agent adds to every message.
const (
	// HeaderMessageID is TRANSACTION/BRANCH/INDEX. It is the same in every copy of a message.
	HeaderMessageID = "Assent-Message-Id"
	// HeaderToken orders the operations that have the same order key: a later operation has a greater
	// value, compared as text.
	HeaderToken = "Assent-Token"
)

// Limits of one message.
const (
	maxHeaders     = 64
	maxHeaderBytes = 32 << 10 // names and values
)

// Header is a header of a message. Each broker has its own rules for headers; see Destination.
type Header struct {
	Name, Value string
	Kind        HeaderKind
}

// HeaderKind says what the Value of a Header holds.
type HeaderKind uint8

// The kinds of headers.
const (
	TextHeader   HeaderKind = iota // a string from "headers"
	JSONHeader                     // the JSON text of any other value from "headers"
	BinaryHeader                   // the decoded bytes from "headers_base64"
)

// headers returns the user's headers, sorted by name.
func (w *wireMessage[D]) headers() ([]Header, error) {
	count := len(w.Headers) + len(w.HeadersBase64)
	if count > maxHeaders {
		return nil, fmt.Errorf("%d headers; at most %d are allowed", count, maxHeaders)
	}
	headers := make([]Header, 0, count+2)
	for name, value := range w.Headers {
		h := Header{Name: name, Value: string(value), Kind: JSONHeader}
		if value.Kind() == '"' {
			h.Kind = TextHeader
			_ = json.Unmarshal(value, &h.Value) // the payload's decoder has validated the string
		}
		headers = append(headers, h)
	}
	for _, name := range slices.Sorted(maps.Keys(w.HeadersBase64)) {
		encoded := w.HeadersBase64[name]
		switch {
		case encoded == nil:
			return nil, fmt.Errorf("header %.64q is null in headers_base64: use a string, or omit it", name)
		case w.Headers[name] != nil:
			return nil, fmt.Errorf("header %.64q is in both headers and headers_base64: remove one", name)
		}
		decoded, err := DecodeBase64(*encoded)
		if err != nil {
			return nil, fmt.Errorf("header %.64q in headers_base64: %w", name, err)
		}
		headers = append(headers, Header{Name: name, Value: string(decoded), Kind: BinaryHeader})
	}
	slices.SortFunc(headers, func(a, b Header) int { return strings.Compare(a.Name, b.Name) })
	size := 0
	for _, h := range headers {
		size += len(h.Name) + len(h.Value)
	}
	if size > maxHeaderBytes {
		return nil, fmt.Errorf("the headers have %d bytes; at most %d are allowed", size, maxHeaderBytes)
	}
	for _, h := range headers {
		if strings.HasPrefix(strings.ToLower(h.Name), "assent-") {
			return nil, fmt.Errorf("header %.64q is reserved: names must not start with Assent-", h.Name)
		}
		if err := w.To.CheckHeader(h); err != nil {
			return nil, fmt.Errorf("header %.64q %w", h.Name, err)
		}
	}
	return headers, nil
}

// traceHeaders returns the headers that continue the call's trace, without malformed ones.
func traceHeaders(c *participant.Call) []Header {
	parent, state := trace.Split(trace.Of([]string{c.TraceParent}, []string{c.TraceState}))
	switch {
	case parent == "":
		return nil
	case state == "":
		return []Header{{Name: "traceparent", Value: parent}}
	}
	return []Header{{Name: "traceparent", Value: parent}, {Name: "tracestate", Value: state}}
}

func isTraceHeader(h Header) bool {
	return strings.EqualFold(h.Name, "traceparent") || strings.EqualFold(h.Name, "tracestate")
}
