package participant

import (
	"github.com/assent-tx/assent/participant/internal/diagnose"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// ErrUnavailable matches the errors that Unavailable returns.
var ErrUnavailable = protocol.ErrUnavailable

// Unavailable marks an error that keeps this process from serving any call, such as a lost connection to its server.
// The coordinator then prefers the service's other instances, and shows this one as failing. Operators and clients see
// the text of cause, so it must not contain a secret. The result matches cause, ErrUnavailable and ErrOverloaded.
func Unavailable(cause error) error { return protocol.Unavailable(cause) }

// Diagnose returns an error that names the cause of a Resource's error and is safe to show to the coordinator, or nil
// if the cause is not known. It recognizes Unavailable, failed connections, and a database's errors about its state,
// privileges and schema. The HTTP binding responds with 503 and that text instead of an internal error.
func Diagnose(err error) error {
	return diagnose.Cause(err, store.ErrTxEndedEarly, errNothingPrepared, store.ErrNoOwnBranches)
}

// Redact returns the text of err in a form that is safe to log. It removes the call's payloads, the values
// in them, and database messages that may quote data. c may be nil.
func (c *Call) Redact(err error) string {
	text := diagnose.HideServerMessage(err)
	if c == nil {
		return text
	}
	return diagnose.HidePayloads(text, c.Operations, diagnose.PublicPhrases(err)...)
}
