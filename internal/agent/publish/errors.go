package publish

import (
	"fmt"
	"regexp"

	"github.com/assent-tx/assent/participant"
)

// Cause classifies a refusal. It is the prefix of the reason that the client gets, and a label of a metric.
type Cause string

// The causes of a refusal.
const (
	InvalidPayload Cause = "invalid_payload"
	NoDestination  Cause = "no_destination" // the topic, stream or exchange does not exist
	TooLarge       Cause = "too_large"
	NotAuthorized  Cause = "not_authorized" // the agent may not publish to the destination
)

// RefusalError means that an operation cannot be published with the broker's current configuration. A RefusalError
// from a validation aborts the transaction, so a Broker must never return a RefusalError for an outage.
type RefusalError struct {
	Cause  Cause
	Reason string
}

func (e *RefusalError) Error() string { return string(e.Cause) + ": " + e.Reason }

// Refuse returns a *RefusalError. The reason should say how to fix the problem.
func Refuse(cause Cause, format string, args ...any) error {
	return &RefusalError{cause, fmt.Sprintf(format, args...)}
}

// brokerError gets the status 503, with the broker's error as its text. It may concern only one message.
type brokerError struct{ err error }

func (e *brokerError) Error() string   { return e.err.Error() }
func (e *brokerError) Unwrap() []error { return []error{e.err, participant.ErrOverloaded} }

// destination matches the name of a topic, an exchange or a stream, as %q formats it. It cannot match inside another
// quoted value, because the quotes there are escaped. Nor can it take the text between two quoted values for a name,
// because that text has spaces.
var destination = regexp.MustCompile(`\b(topic|exchange|stream) "[^"\\\s]+"`)

// PublicPhrases keeps the redaction of payloads from hiding which destination has failed. Routing keys and subjects can
// hold personal data, so they stay hidden.
func (e *brokerError) PublicPhrases() []string { return destination.FindAllString(e.Error(), -1) }
