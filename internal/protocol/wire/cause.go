package wire

import (
	"regexp"
	"slices"
	"strings"
)

// Phrases of the coordinator that say why a response did not count.
const (
	StatusNotFound  = "the status URL responds with 404"
	OutcomeRequired = "which require_outcome demands"
	BodyUndescribed = "the body matches nothing in the action's"
)

// Phrases of the coordinator that say why the call of a gRPC action has failed.
const (
	CodeUnlisted = `which the action lists in neither "refused" nor "done"`
	Unencodable  = "the request cannot be built with the registered types"
	NotGRPC      = "the connection ended before the server spoke gRPC"
)

// causes matches only fixed phrases, which cannot be user data.
var causes = regexp.MustCompile(`^status \d{3}\b|^not sent|^answer to (prepare|execute)|refuses our ` +
	`signature or credential|connection refused|connection reset|broken pipe|` +
	`no such host|no route to host|network is unreachable|outside the allowed networks|no ` +
	`(answer|connection)|connection was closed|timeout|\bEOF\b|\bTLS\b|unknown authority|certificate has expired|` +
	`the service is unavailable|may be from another program|still prepared|over the limit|has no credential|its id is below forgotten_below|` +
	`instances use different database servers|server changed during the comparison|history has a gap|` + LocalStillOpen + `|` +
	`^` + StatusNotFound + `|a lock conflict|redirects are not followed|` + unacceptedSuccesses + `|` +
	`^gRPC status \d+( \([A-Z_]+\))?|` + CodeUnlisted + `|` + Unencodable + `|` + NotGRPC)

// unacceptedSuccesses matches the reasons why a response with a successful status did not count. The service's own log
// shows such a call as a success, so nothing else tells an operator what is wrong.
const unacceptedSuccesses = `without \{"outcome":"(committed|rolled_back)"\}, ` + OutcomeRequired + `|` +
	BodyUndescribed + ` (done_bodies or refused_bodies|undone_bodies)|the action does not list in "done"|` +
	`^error in the body of a response with (status \d{3}|gRPC status 0)\b|a body that is not a participant's response|` +
	`it reports (an error|a failure)|it states two outcomes|accepted, but not done yet|^(commit|rollback) returned (unknown|done)`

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
