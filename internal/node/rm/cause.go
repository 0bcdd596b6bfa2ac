package rm

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// SignatureRefused is the cause of calls that fail because the service cannot authenticate the
// coordinator. Retrying does not help until an operator fixes a key, a certificate or a clock.
const SignatureRefused = "SIGNATURE_REFUSED"

// Further causes of a call without a definite response.
const (
	Slow        = "SLOW"          // the attempt timed out
	InProgress  = "IN_PROGRESS"   // an action responded with 202
	ErrorInBody = "ERROR_IN_BODY" // an action responded with a successful status and an HTML page or a JSON error

	// Unavailable means that the service reported that it cannot serve any call, and why.
	Unavailable = "UNAVAILABLE"
	// WrongResponder means that the response did not echo the service's identity.
	WrongResponder = "WRONG_RESPONDER"
	// RecordExpired means that the service no longer knows whether it has run the action, as after a restore.
	RecordExpired = "RECORD_EXPIRED"
	// RateLimited means that the service responded with 429, or with gRPC's RESOURCE_EXHAUSTED.
	RateLimited = "RATE_LIMITED"
	// StatusNotFound means that a response needs to be confirmed, and the registered status URL responded with 404.
	StatusNotFound = "STATUS_NOT_FOUND"
)

// A failure without any of the causes above has one of these. They come from Result.Silent and Result.Responded, and
// never from a text. A call that the node could not make has neither, and so does any call of version 0.10.0 or earlier.
const (
	NoResponse    = "NO_RESPONSE"
	ErrorResponse = "ERROR_RESPONSE"
)

// denied is the prefix of the Reason of a call that failed authentication. A participant cannot forge
// it, because an Indefinite result's Reason never starts with the participant's text.
const denied = "the service refuses our signature or credential: "

// Denied returns the result of a call that failed authentication. An earlier attempt may have been
// accepted, so the result says nothing about the branch.
func Denied(how string) Result { return Result{Reason: Printable(denied+how, MaxReasonBytes)} }

// Reason prefixes for the other causes. Leaders running earlier versions also write the first two.
const (
	slow        = "no answer within "
	inProgress  = "status 202: accepted"
	errorInBody = "error in the body of a response with "

	unavailable    = "status 503, the service is unavailable: "
	wrongResponder = "the response may be from another program: "
	rateLimited    = "status 429"
	exhausted      = "gRPC status 8 ("
	statusNotFound = wire.StatusNotFound + ": "
	lockConflict   = "status 503, a lock conflict"

	// recordExpired is not a prefix. It is part of participant.ErrForgotten, in every release.
	recordExpired = "its id is below forgotten_below"
)

// TimedOut returns the result of an attempt that was sent and got no complete response in time.
func TimedOut(p Phase, timeout time.Duration) Result {
	setting := "the service's finish_timeout (--finish-timeout)"
	switch {
	case p.Works():
		setting = "the service's prepare_timeout (--prepare-timeout)"
	case p.Acts():
		setting = "the action's timeout (--action-timeout)"
	}
	return Result{Reason: slow + timeout.String() + ": if the service is slow, raise " + setting, TimedOut: true}
}

// VoteOverdue stands in for the error of a prepare that outlasted its transaction's timeout. The coordinator cannot see
// what the prepare was waiting for.
const VoteOverdue = "no vote within the transaction's timeout: the service is slow, or waits for a lock in its database"

// Accepted returns the result of a do that got status 202. excerpt quotes the body.
func Accepted(excerpt string) Result {
	return Result{
		Reason: Printable(inProgress+`, but not done yet (if 202 is final here, list it in the action's "done")`+excerpt, MaxReasonBytes),
	}
}

// FailedInBody returns the result of an action whose body contradicts its successful status. status is a text such as
// "status 200", what describes the body, and excerpt quotes it. setting is the field with which the body would count.
func FailedInBody(status, what, setting, excerpt string) Result {
	return Result{
		Reason: Printable(fmt.Sprintf("%s%s: %s (if this is a success, set the action's %s)%s",
			errorInBody, status, what, setting, excerpt), MaxReasonBytes),
	}
}

// Outage returns the result of a call whose receiver reported that it cannot serve any call.
func Outage(why string) Result {
	return Result{Reason: Printable(unavailable+why, MaxReasonBytes), Unavailable: true}
}

// Misdirected returns the result of a call whose response, r, may not be the participant's. An error response
// keeps its reason, which says more.
func Misdirected(r *Result, why string) Result {
	out := *r
	if r.Kind != Indefinite || r.Unclear {
		out = Result{Reason: wrongResponder + why, Responded: true, Resent: r.Resent, Unclear: r.Unclear}
	}
	out.Unavailable = true
	return out
}

// StatusMissing returns the reason for a call that failed because the status URL responded with 404.
func StatusMissing(detail string) string { return Printable(statusNotFound+detail, MaxReasonBytes) }

// Blocked returns the result of a call whose receiver reported a lock conflict. excerpt quotes the body.
func Blocked(excerpt string) Result {
	return Result{Reason: Printable(lockConflict+excerpt, MaxReasonBytes)}
}

// conflictPhrases are how the agents and SDKs of every release say that other transactions block a call.
var conflictPhrases = []string{
	"a lock was not granted in time",
	"another database session has locked a row",
	"the work conflicts with other transactions",
	"the database was busy",
	"the application's local transaction is still open",
}

// IsConflict reports whether the Reason of an Indefinite result is a lock conflict, which is no fault of the service.
func IsConflict(reason string) bool {
	return strings.HasPrefix(reason, lockConflict) ||
		slices.ContainsFunc(conflictPhrases, func(phrase string) bool { return strings.Contains(reason, phrase) })
}

// Cause returns the stable code for the Reason of an Indefinite result, or "" if it has none.
func Cause(reason string) string {
	switch {
	case strings.HasPrefix(reason, denied):
		return SignatureRefused
	case strings.HasPrefix(reason, slow):
		return Slow
	case strings.HasPrefix(reason, inProgress):
		return InProgress
	case strings.HasPrefix(reason, errorInBody):
		return ErrorInBody
	case strings.HasPrefix(reason, unavailable):
		return Unavailable
	case strings.HasPrefix(reason, wrongResponder):
		return WrongResponder
	case strings.HasPrefix(reason, rateLimited), strings.HasPrefix(reason, exhausted):
		return RateLimited
	case strings.HasPrefix(reason, statusNotFound):
		return StatusNotFound
	case strings.Contains(reason, recordExpired):
		return RecordExpired
	}
	return ""
}
