package wire

import (
	"regexp"
	"slices"
	"strings"
)

// causes matches only fixed phrases, which cannot be user data.
var causes = regexp.MustCompile(`^status \d{3}\b|^not sent|^answer to (prepare|execute)|refuses our ` +
	`signature or credential|connection refused|connection reset|broken pipe|` +
	`no such host|no route to host|network is unreachable|outside the allowed networks|no ` +
	`(answer|connection)|connection was closed|timeout|\bEOF\b|\bTLS\b|unknown authority|certificate has expired|` +
	`the service is unavailable|may be from another program|still prepared|over the limit|has no credential|its id is below forgotten_below|` +
	`instances use different database servers|server changed during the comparison|history has a gap|` + LocalStillOpen)

// Cause reduces the error text of a participant call to what is safe for logs and for callers that may
// not see data. The full text can quote the participant's response, which can quote the payload.
func Cause(text string) string {
	if text == "" {
		return ""
	}
	found := slices.Compact(causes.FindAllString(text, 3))
	if IsReservationFailure(text) {
		found = append(found, reservationCause)
	}
	return strings.TrimSpace(strings.Join(found, ": ") + " (details withheld)")
}
