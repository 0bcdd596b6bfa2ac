package remote

import "github.com/assent-tx/assent/internal/node/rm"

// ReadAction interprets the response to a call of an action that is registered with the default rules.
// Like Reading, it lets the conformance suite judge a response as the coordinator would.
func ReadAction(phase rm.Phase, status int, contentType string, body []byte) rm.Result {
	return (&actionReading{status: status, contentType: contentType, body: body}).read(phase)
}
