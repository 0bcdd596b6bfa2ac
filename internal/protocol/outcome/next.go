package outcome

import (
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/refusal"
)

// Kind is what a call requests.
type Kind string

// The kinds of calls.
const (
	Prepare  Kind = "prepare"
	Execute  Kind = "execute"
	Commit   Kind = "commit"
	Rollback Kind = "rollback"
	Status   Kind = "status"
	Do       Kind = "do"
	Undo     Kind = "undo"
	Mark     Kind = "mark"
	Check    Kind = "check"

	// LocalMark is the mark of decided_by. Unlike Mark, it succeeds only once.
	LocalMark Kind = "local_mark"
)

// AlwaysNeedsWatermark reports whether Call.Forgotten matters even if the branch has a row.
func (k Kind) AlwaysNeedsWatermark() bool { return k == Undo || k == Mark || k == Check }

// Call is a request, and what the participant has found out about it.
type Call struct {
	Kind Kind
	Stamp
	Content
	Mismatch  string   // why the operations do not match Content, or empty
	Forgotten bool     // the transaction is below the watermark
	Verdict   Response // the vote of work that has run and left no effect: No or ReadOnly
	Retried   bool     // the call is retried until it succeeds, so its refusal must not be stored
}

// Response is a vote or an outcome.
type Response struct {
	Value     string
	Reason    string // of a No
	Retryable bool
	refusal.Detail
}

// Step is a transition. Its Response may be sent only once Row is durable.
type Step struct {
	Row      Row
	Response Response
	Work     bool // the service's work must take effect together with Row
}

// Next returns the transition of a call. Every error wraps ErrStale, and leaves the row as it is.
func Next(row Row, c Call) (Step, error) {
	switch {
	case c.Kind == Status:
		return Step{Row: row, Response: Response{Value: row.status()}}, nil
	case c.Forgotten && (c.Kind.AlwaysNeedsWatermark() || c.Kind == Do && row.State == None):
		return Step{}, ErrForgotten // it is no longer known whether the action ran
	case c.Kind == LocalMark && (row.State != None || c.Forgotten):
		return Step{Row: row, Response: no("the mark is too late, or has already run")}, nil
	case c.Kind == Mark, c.Kind == LocalMark, c.Kind == Check:
		return mark(row, c), nil
	}
	if err := row.Stale(c.Stamp); err != nil {
		return Step{}, err
	}
	row.Stamp = row.Max(c.Stamp)
	switch {
	case c.Kind == Commit, c.Kind == Rollback, c.Kind == Undo:
		return end(row, c), nil
	case row.State == None:
		return begin(c), nil
	}
	vote, err := repeat(row, c)
	return Step{Row: row, Response: vote}, err
}

func no(reason string) Response { return Response{Value: No, Reason: reason} }

// begin handles the first prepare, do or execute of a branch.
func begin(c Call) Step {
	s := Step{Row: Row{State: Refused, Stamp: c.Stamp, Content: c.Content}}
	switch {
	case c.Forgotten: // a row would never be deleted
		return Step{Response: no(ForgottenReason)}
	case c.Verdict.Value == No && c.Retried:
		return Step{Response: c.Verdict}
	case c.Verdict.Value == No:
		s.Row.Reason, s.Row.Retryable, s.Row.Detail = c.Verdict.Reason, c.Verdict.Retryable, c.Verdict.Detail
	case c.Verdict.Value == ReadOnly:
		s.Row.State = ReadOnly
	case c.Mismatch != "":
		s.Row.Reason = c.Mismatch
	case c.Kind == Execute: // the row says "refused" until the vote, which is correct if it were committed before then
		s.Work = true
	case c.OnePhase:
		s.Row.State, s.Work = Committed, true
	default:
		s.Row.State, s.Work = Prepared, true
	}
	s.Response = s.Row.vote()
	return s
}

// repeat returns the vote of a branch that already has a row.
func repeat(row Row, c Call) (Response, error) {
	vote := row.vote()
	switch {
	case vote.Value == No:
	case c.Kind == Execute:
		return no("the branch is " + row.State), nil
	case c.Mismatch != "":
		return no(c.Mismatch), nil
	case c.Kind == Do && c.Digest != row.Digest: // a no would claim that the action had no effect
		return Response{}, fmt.Errorf("%w: the action was run with a different payload", ErrStale)
	case c.Digest != row.Digest || c.OpCount != row.OpCount:
		return no("this branch was prepared with different operations"), nil
	case c.OnePhase != row.OnePhase: // a yes would imply the wrong state, and a no would contradict the earlier vote
		return Response{}, fmt.Errorf("%w: the branch was prepared with one_phase=%t", ErrStale, row.OnePhase)
	}
	return vote, nil
}

// end handles a commit, rollback or undo.
func end(row Row, c Call) Step {
	s := Step{Row: row, Response: Response{Value: RolledBack}}
	switch state := row.State; {
	case state == None && c.Kind == Commit:
		return Step{Response: Response{Value: Unknown}}
	case state == None && c.Forgotten: // no prepare can succeed below the watermark, so no tombstone is needed
		s.Row = Row{}
	case state == None, state == ReadOnly && c.Kind == Rollback: // the tombstone makes a late call vote no
		s.Row.State = RolledBack
	case state == Prepared && c.Kind == Rollback, state == Committed && c.Kind == Undo:
		s.Row.State, s.Work = RolledBack, true
	case state == Prepared && c.Kind == Commit:
		s.Row.State, s.Work = Committed, true
		s.Response.Value = Committed
	case state == Committed, state == ReadOnly && c.Kind == Commit: // with nothing to commit, the commit succeeds
		s.Response.Value = Committed
	}
	return s
}

// mark handles a mark or its check. The client has no term or token, so their row stores none.
func mark(row Row, c Call) Step {
	switch {
	case row.State == Committed, row.State == None && c.Kind != Check:
		row.State = Committed
		return Step{Row: row, Response: Response{Value: Yes}}
	case row.State == None:
		row.State = Refused
	}
	return Step{Row: row, Response: no("the client has not committed its local transaction, and can no longer do so")}
}

func (r Row) vote() Response {
	switch r.State {
	case Prepared, Committed:
		return Response{Value: Yes}
	case ReadOnly:
		return Response{Value: ReadOnly}
	case Refused:
		return Response{No, r.Reason, r.Retryable, r.Detail}
	}
	return no("the branch was rolled back")
}

func (r Row) status() string {
	switch {
	case r.State == None:
		return Unknown
	case r.State == Committed, r.State == ReadOnly && r.OnePhase:
		return Committed
	case r.State == Prepared, r.State == ReadOnly: // compatible with either decision
		return Prepared
	}
	return RolledBack
}
