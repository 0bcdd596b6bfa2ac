// Package reason defines the stable codes that explain to a client or an operator why a request was rejected or
// a transaction aborted. The codes are part of the public contract: new ones may be added, but none is ever
// renamed or reused.
//
// The pure core and the node return *Error. Only internal/node/server maps a code to a gRPC or HTTP status.
//
// The codes are defined in reasons.yaml, from which this and other packages are generated.
package reason

import "fmt"

// Code is a stable, upper-case reason code.
type Code string

// Error is a rejection with a stable code and advice on what to do about it.
type Error struct {
	Code         Code              `json:"Code"`
	Message      string            `json:"Message"`      // one sentence: what is wrong, with the offending value
	Hint         string            `json:"Hint"`         // what the caller or operator can do; may be empty
	RetryAfterMs uint32            `json:"RetryAfterMs"` // if > 0, a retry may succeed after this many milliseconds
	Details      map[string]string `json:"Details"`      // machine-readable details (field, limit, service); may be nil
}

func (e *Error) Error() string {
	if e.Hint == "" {
		return fmt.Sprintf("%s: %s", e.Code, e.Message)
	}
	return fmt.Sprintf("%s: %s (%s)", e.Code, e.Message, e.Hint)
}

// Is makes errors.Is(err, &Error{Code: c}) compare codes.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// New returns an error with a formatted message.
func New(code Code, hint, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...), Hint: hint}
}
