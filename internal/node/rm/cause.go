package rm

import (
	"time"

	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Failed returns an Indefinite result. The history stores only the reason, in which wire.ParseCause finds the cause.
// So the wording of a reason with a cause must not change.
func Failed(cause failure.Cause, reason string) Result {
	return Result{Cause: cause, Reason: Printable(reason, MaxReasonBytes)}
}

// Denied returns the result of a call that failed authentication. An earlier attempt may have been
// accepted, so the result says nothing about the branch.
func Denied(how string) Result {
	return Failed(failure.SignatureRefused, "the service refuses our signature or credential: "+how)
}

// TimedOut returns the result of an attempt that was sent and got no complete response in time.
func TimedOut(p Phase, timeout time.Duration) Result {
	setting := "the service's finish_timeout (--finish-timeout)"
	switch {
	case p.DoesWork():
		setting = "the service's prepare_timeout (--prepare-timeout)"
	case p.IsAction():
		setting = "the action's timeout (--action-timeout)"
	}
	reason := "no answer within " + timeout.String() + ": check that the service is alive; if it only needs more time, raise " + setting
	return Result{Cause: failure.Slow, Reason: reason, TimedOut: true}
}

// Outage returns the result of a call whose receiver reported that it cannot serve any call.
func Outage(why string) Result {
	r := Failed(failure.Unavailable, "status 503, the service is unavailable: "+why)
	r.Unavailable = true
	return r
}

// Misdirected returns the result of a call whose response, r, may not be the participant's. An error response
// keeps its reason, which says more.
func Misdirected(r *Result, why string) Result {
	out := *r
	if r.Kind != Indefinite || r.Unclear {
		out = Failed(failure.WrongResponder, "the response may be from another program: "+why)
		out.Responded, out.Resent, out.Unclear = true, r.Resent, r.Unclear
	}
	out.Unavailable = true
	return out
}

// BlameStatusURL records that the call has failed because the status URL responded with 404.
func (r *Result) BlameStatusURL() {
	r.Cause, r.Reason = failure.StatusNotFound, Printable(wire.StatusNotFound+": "+r.Reason, MaxReasonBytes)
}
