package wire

import (
	"regexp"
	"slices"
	"strings"
)

// causes match nothing that could be somebody's data.
var causes = regexp.MustCompile(`^status \d{3}\b|^not sent|^answer to (prepare|execute)|refuses our signature or credential|connection refused|connection reset|broken pipe|` +
	`no such host|no route to host|network is unreachable|outside the allowed networks|no (answer|connection)|connection was closed|timeout|\bEOF\b|\bTLS\b|unknown authority|certificate has expired|` +
	`still prepared|over the limit|has no credential`)

// Cause is what a text about a call to a participant may tell those who may not see data, and the log.
// The text itself can quote the participant's answer, and that can quote the payload.
func Cause(text string) string {
	if text == "" {
		return ""
	}
	return strings.TrimSpace(strings.Join(slices.Compact(causes.FindAllString(text, 3)), ": ") + " (details withheld)")
}
