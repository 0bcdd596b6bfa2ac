package remote

import (
	"html"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/node/rm"
)

var (
	// escaped matches one character as a URL, HTML or JSON escapes it, once or repeatedly.
	escaped = regexp.MustCompile(`%(?:25)*([[:xdigit:]]{2})|\\+u([[:xdigit:]]{4})|&(?:amp;)*(#?\w+;)|\\+/`)
	// cutEscape matches the beginning of an escape at the end of a text.
	cutEscape = regexp.MustCompile(`(%[[:xdigit:]]?|\\+(u[[:xdigit:]]{0,3})?|&#?\w*)$`)
)

// hideEchoedURL hides the secrets of the called URL in the text of a failure. Error pages often repeat the
// request's target, as in "Cannot POST /hooks/TOKEN", and each escapes it in its own way.
func hideEchoedURL(text string, called *url.URL) string {
	if text == "" {
		return ""
	}
	parts := slices.DeleteFunc(rm.HiddenParts(called), func(part string) bool { return len(part) < minSecretBytes })
	if len(parts) == 0 {
		return text
	}
	plain, offsets := unescapeAll(text)
	masked := []byte(text)
	hide := func(from, to int) { copy(masked[offsets[from]:], strings.Repeat("*", offsets[to]-offsets[from])) }
	uncut := cutEscape.ReplaceAllString(plain, "")
	for _, part := range parts {
		secret, _ := unescapeAll(part)
		for at := range len(plain) {
			if strings.HasPrefix(plain[at:], secret) {
				hide(at, at+len(secret))
			} else if len(text) >= maxExcerptBytes && at+1 < len(uncut) && strings.HasPrefix(secret, uncut[at:]) {
				hide(at, len(plain)) // an excerpt may end within a secret
			}
		}
	}
	return secrets(parts).hideIn(string(masked)) // a stray % can make the start of a secret look like an escape
}

// unescapeAll returns a form of a text that is the same however the text was escaped. offsets[i] is where the result's
// byte i begins in the text, and the last offset is the text's length.
func unescapeAll(text string) (plain string, offsets []int) {
	var out []byte
	at := 0
	copyUntil := func(end int) {
		for ; at < end; at++ {
			out, offsets = append(out, text[at]), append(offsets, at)
		}
	}
	for _, match := range escaped.FindAllStringIndex(text, -1) {
		copyUntil(match[0])
		for _, c := range []byte(unescapeOne(text[at:match[1]])) {
			out, offsets = append(out, c), append(offsets, at)
		}
		at = match[1]
	}
	copyUntil(len(text))
	return strings.ReplaceAll(string(out), "+", " "), append(offsets, len(text)) // a query may spell a space as +
}

// unescapeOne decodes a match of escaped.
func unescapeOne(escape string) string {
	groups := escaped.FindStringSubmatch(escape)
	code, _ := strconv.ParseUint(groups[1]+groups[2], 16, 16) // used only if one of these groups has matched
	switch {
	case groups[1] != "":
		return string([]byte{byte(code)})
	case groups[2] != "":
		return string(rune(code))
	case groups[3] != "":
		return html.UnescapeString("&" + groups[3])
	}
	return "/"
}
