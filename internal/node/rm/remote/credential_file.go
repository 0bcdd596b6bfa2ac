package remote

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/assent-tx/assent/internal/text/input"
)

// reservedHeaders are the headers that the coordinator or the protocol sets, in addition to those named "Assent-*".
var reservedHeaders = []string{
	"Accept-Encoding", "Connection", "Content-Encoding", "Content-Length", "Content-Type", "Expect", "Host", "Idempotency-Key",
	"Te", "Traceparent", "Tracestate", "Trailer", "Transfer-Encoding", "Upgrade",
}

// keepsQuotes are the headers whose own syntax requires quotes.
var keepsQuotes = []string{"If-Match", "If-None-Match", "Soapaction"}

var (
	invisible = regexp.MustCompile(`\p{Cf}`)
	oddSpace  = regexp.MustCompile(`\p{Z}`)
	// schemeAndToken matches the Authorization schemes whose credential is a single word.
	schemeAndToken = regexp.MustCompile(`(?i)^(bearer|basic)(?:\s+(.*))?$`)
	// placeholder matches what a shell, a template or a manual left unfilled.
	placeholder = regexp.MustCompile(`(^|[\s=])(\$\{.+\}|\$\(.+\)|\{\{.+\}\}|<[A-Za-z][\w -]*>|\.\.\.|…)$`)
	// maybeVariable matches what looks like an unexpanded variable but could also be a password.
	maybeVariable = regexp.MustCompile(`(^|[\s=])(\$[A-Za-z_]\w*|%\w+%)$|\$\{.+\}`)
)

// ErrNoKey is the error for a credential that is well-formed, but has only placeholders or empty values.
var ErrNoKey = errors.New("it has no key")

// ParseHeaders reads the headers of a credential: "Name: value", one a line. It removes comments,
// quotes around a value and invisible characters, and rejects a file that cannot authenticate.
// Errors hold nothing of the text, where any word may be a secret.
func ParseHeaders(text []byte) (http.Header, error) {
	h, _, err := parseHeaders(text)
	return h, err
}

// HeaderWarnings describes the lines that ParseHeaders accepts although they are probably mistakes.
// Like the errors, the warnings never quote the text.
func HeaderWarnings(text []byte) []string {
	_, warnings, _ := parseHeaders(text) // ParseHeaders reports the error
	return warnings
}

func parseHeaders(text []byte) (h http.Header, warnings []string, err error) {
	h = http.Header{}
	n, usable := 0, false
	var unfilled error
	for line := range strings.Lines(string(text)) {
		n++
		line = strings.TrimSpace(oddSpace.ReplaceAllString(invisible.ReplaceAllString(line, ""), " "))
		if line == "" || line[0] == '#' {
			continue
		}
		name, value, found := strings.Cut(input.Value(withoutComment(line)), ":")
		name = http.CanonicalHeaderKey(input.Value(name))
		value = headerValue(name, value)
		flaw := ""
		switch {
		case !found || strings.HasSuffix(line, ":") && value == "" ||
			!httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
			return nil, nil, fmt.Errorf("line %d is no header: write it like \"Authorization: Bearer ...\"", n)
		case slices.Contains(reservedHeaders, name) || strings.HasPrefix(name, "Assent-"):
			return nil, nil, fmt.Errorf("line %d has a header that the coordinator sets itself: leave it out", n)
		case value == "":
			flaw = "has no value: a variable may have been empty when the file was written"
		case name == "Authorization" && schemeAndToken.MatchString(value) && !strings.Contains(value, " "):
			flaw = "has a scheme but no key: a variable may have been empty when the file was written"
		case placeholder.MatchString(value):
			flaw = "has a placeholder or an unexpanded variable: write the value itself"
		}
		if flaw != "" {
			unfilled = fmt.Errorf("%w: line %d %s", ErrNoKey, n, flaw)
		} else {
			usable, flaw = true, suspicion(name, value, h)
		}
		if flaw != "" {
			warnings = append(warnings, fmt.Sprintf("line %d %s", n, flaw))
		}
		h[name] = append(h[name], value)
	}
	switch {
	case len(h) == 0:
		return nil, nil, errors.New("it holds no header: write one a line, like \"Authorization: Bearer ...\"")
	case !usable: // a file with at least one usable line may still work
		return nil, nil, unfilled
	}
	return h, warnings, nil
}

// withoutComment cuts a line at a "#" that has whitespace on both sides and is outside quotes. Any other
// "#" may belong to a password.
func withoutComment(line string) string {
	for _, at := range commentSign.FindAllStringIndex(line, -1) {
		before := line[:at[0]]
		if strings.Count(before, `"`)%2 == 0 && !openQuote.MatchString(before) {
			return before
		}
	}
	return line
}

var (
	commentSign = regexp.MustCompile(`\s#+(\s|$)`)
	openQuote   = regexp.MustCompile(`(^|[\s:])'[^']*$`)
	tokenRemark = regexp.MustCompile(`^(\S+)\s+#.*`)
)

// headerValue removes the quotes around a value, or around the token of an Authorization header.
func headerValue(name, value string) string {
	if slices.Contains(keepsQuotes, name) {
		return strings.TrimSpace(value)
	}
	value = input.Value(value)
	if parts := schemeAndToken.FindStringSubmatch(value); name == "Authorization" && parts != nil {
		return strings.TrimSpace(parts[1] + " " + input.Value(tokenRemark.ReplaceAllString(parts[2], "$1")))
	}
	return value
}

// suspicion describes what looks wrong in a header that may nevertheless work, or returns "".
func suspicion(name, value string, earlier http.Header) string {
	switch {
	case earlier[name] != nil:
		return "repeats the header of an earlier line, and both are sent: remove one, or join them"
	case maybeVariable.MatchString(value):
		return "seems to have a variable, which is not expanded: write the value itself"
	case strings.Contains(value, " #"):
		return `seems to have a comment, which is sent: put a space after its "#"`
	case strings.ContainsFunc(value, func(r rune) bool { return r > '~' }):
		return "has characters beyond ASCII: copy the value again"
	case strings.Count(value, `"`)%2 != 0, strings.HasPrefix(name, "'"), strings.HasPrefix(value, "'") != strings.HasSuffix(value, "'"):
		return "has an unmatched quote, which is sent"
	case name == "Authorization" && schemeAndToken.MatchString(value) && strings.Count(value, " ") > 1:
		return "has several words after the scheme: write the key alone"
	}
	return ""
}
