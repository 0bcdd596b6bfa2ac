package wire

import (
	"context"
	"errors"
	"maps"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// ReasonOf returns the error that a client gets for err, whichever node has executed its request. The result is a copy
// that the caller may change, because several requests can share one error.
func ReasonOf(err error) *reason.Error {
	if known, ok := errors.AsType[*reason.Error](err); ok {
		own := *known
		own.Details = maps.Clone(known.Details)
		return &own
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return reason.New(reason.OutcomeUnknown, "look up the transaction by id, or retry the same request",
			"the request's deadline passed before a response was ready")
	}
	return reason.New(reason.Internal, "see the coordinator's log", "%v", err)
}

// UnknownOutcomeOf returns err as an OUTCOME_UNKNOWN that names the transaction id. It returns nil if err is nil or
// has another reason.
func UnknownOutcomeOf(id string, err error) *reason.Error {
	if err == nil {
		return nil
	}
	unknown := ReasonOf(err)
	if unknown.Code != reason.OutcomeUnknown {
		return nil
	}
	if unknown.Details == nil {
		unknown.Details = map[string]string{}
	}
	unknown.Details["id"] = id
	return unknown
}
