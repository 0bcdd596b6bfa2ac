package rm

import (
	"net/url"
	"strings"
	"unicode"
)

const maxShownURLBytes = 200

// WithURL appends the URL of a failed call to its reason. The URL comes last, because Cause reads a reason's beginning.
// A client that may not read the registration can read the reason, so the URL loses its query and the tokens in its path.
func WithURL(reason, called string) string {
	u, err := url.Parse(called)
	if err != nil || u.Host == "" {
		return reason
	}
	segments := strings.Split(u.EscapedPath(), "/")
	for i, segment := range segments {
		if mayBeToken(segment) {
			segments[i] = "***"
		}
	}
	suffix := " (calling " + Printable(u.Scheme+"://"+u.Host+strings.Join(segments, "/"), maxShownURLBytes) + ")"
	return Printable(reason, MaxReasonBytes-len(suffix)) + suffix
}

// mayBeToken reports whether a segment of a path looks random, as the secret in a webhook's URL does.
func mayBeToken(segment string) bool {
	const (
		minTokenBytes   = 16
		maxNameCapitals = 3 // as in CommitBankTransfer
	)
	capitals := 0
	for _, r := range segment {
		if unicode.IsUpper(r) {
			capitals++
		}
	}
	return len(segment) >= minTokenBytes && (capitals > maxNameCapitals || strings.ContainsFunc(segment, unicode.IsDigit))
}
