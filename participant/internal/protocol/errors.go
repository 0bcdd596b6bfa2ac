package protocol

import (
	"errors"

	"github.com/assent-tx/assent/internal/protocol/outcome"
)

// Package participant exports these errors, and documents them.
var (
	ErrStale       = outcome.ErrStale
	ErrOverloaded  = errors.New("overloaded")
	ErrCluster     = errors.New("call of another coordinator cluster")
	ErrIdentity    = errors.New("call for other data")
	ErrUnavailable = errors.New("unavailable")
)

// KnownError is the result of Unavailable and Known.
type KnownError struct {
	cause       error
	unavailable bool
}

func (e *KnownError) Error() string { return e.cause.Error() }

func (e *KnownError) Unwrap() []error {
	if e.unavailable {
		return []error{e.cause, ErrUnavailable, ErrOverloaded}
	}
	return []error{e.cause, ErrOverloaded}
}

// Unavailable implements participant.Unavailable.
func Unavailable(cause error) error { return &KnownError{cause, true} }

// Known marks an error that concerns only some calls, and whose text is safe to show.
func Known(cause error) error { return &KnownError{cause, false} }
