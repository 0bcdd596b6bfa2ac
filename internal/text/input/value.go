package input

import (
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Quotation marks that users and word processors put around a value.
const (
	doubleQuotes = "\"“”„«»"
	singleQuotes = "'‘’‚`"
)

// isInvisible reports whether r is invisible: whitespace or a Unicode format character.
func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// Value strips surrounding whitespace, invisible characters (such as a byte-order mark) and quotes from s.
func Value(s string) string {
	for {
		s = strings.TrimFunc(s, isInvisible)
		first, before := utf8.DecodeRuneInString(s)
		last, after := utf8.DecodeLastRuneInString(s)
		if before+after > len(s) {
			return s
		}
		inner := s[before : len(s)-after]
		quoted := func(by string) bool {
			return strings.ContainsRune(by, first) && strings.ContainsRune(by, last) && !strings.ContainsAny(inner, by)
		}
		if !quoted(doubleQuotes) && !quoted(singleQuotes) {
			return s
		}
		s = inner
	}
}

// List splits s at commas and applies Value to each part. Empty parts are dropped.
func List(s string) (values []string) {
	for part := range strings.SplitSeq(Value(s), ",") {
		if v := Value(part); v != "" {
			values = append(values, v)
		}
	}
	return values
}

// Blank reports whether s contains no value. A variable composed of unset variables, such as ",", is blank.
func Blank(s string) bool { return len(List(s)) == 0 }

// Host reports whether s can be a host name or address, or a comma-separated list of them. Without this
// check, leftover quotes, variables or separators would be sent to DNS, along with any text after them.
func Host(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsMark(r) && (r < '0' || r > '9') && !strings.ContainsRune("-._~:%[],", r)
	})
}

// Address reports whether s has the form host:port.
func Address(s string) bool {
	host, port, err := net.SplitHostPort(s)
	return err == nil && Host(host) && !strings.ContainsAny(port, " ,;=%.:[]_~") && Host(port)
}

var (
	userinfo = regexp.MustCompile(`(:/+)[^\n]*@`)
	password = regexp.MustCompile(`(?i)(pass\w*\s*=\s*)('[^']*'?|"[^"]*"?|[^\s&]+)`)
)

// Masked hides the user names and passwords of any URLs and DSNs in s. It errs on the side of hiding too much.
func Masked(s string) string {
	if hint := strings.Index(s, "postgres://user:password@"); hint > 0 { // keep the example with which our own errors end
		return Masked(s[:hint]) + s[hint:]
	}
	return password.ReplaceAllString(userinfo.ReplaceAllString(s, "$1***@"), "$1***")
}

// Form applies Value to every field of a submitted form or query, except those named as verbatim.
func Form(fields url.Values, verbatim ...string) url.Values {
	clean := make(url.Values, len(fields))
	for name, values := range fields {
		for _, v := range values {
			if !slices.Contains(verbatim, name) {
				v = Value(v)
			}
			clean.Add(name, v)
		}
	}
	return clean
}
