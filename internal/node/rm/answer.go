package rm

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits on a participant's response. A response that exceeds one of the first two is indefinite.
// Texts that exceed the third are truncated.
const (
	MaxAnswerBytes = 1 << 20
	MaxResults     = 1 << 16 // values for the client: one for each operation that a transaction can have
	MaxReasonBytes = 1024    // for Result.Reason and Result.Message
)

// Voted converts a vote to a Result. reason is nil if the participant gave none. known is false if the
// participant contract does not define the vote.
func Voted(vote string, reason *string, mayReadOnly bool) (r Result, known bool) {
	switch {
	case vote == "no" && reason == nil:
		return Result{Kind: No, Reason: "the participant gave no reason"}, true
	case vote == "no":
		return Result{Kind: No, Reason: Printable(*reason, MaxReasonBytes)}, true
	case vote == "yes":
		return Result{Kind: Yes}, true
	case vote == "read_only" && mayReadOnly:
		return Result{Kind: ReadOnly}, true
	case vote == "read_only":
		return Result{Kind: No, Reason: "protocol: voted read_only, but the service is not registered with the capability read_only"}, true
	}
	return Result{}, false
}

// TooManyResults returns the indefinite Result for a prepare response with more than MaxResults results.
func TooManyResults(n int) Result {
	return Result{Reason: fmt.Sprintf("answer to prepare has %d results, more than the limit of %d", n, MaxResults)}
}

// Finished converts the outcome in a response to commit or rollback to a Result.
func Finished(p Phase, o Outcome) Result {
	agrees := o == OutcomeCommitted
	if p == Rollback {
		agrees = o == OutcomeRolledBack || o == OutcomeUnknown
	}
	switch {
	case o == OutcomePrepared: // neither done nor a contradiction
		return Result{Reason: "still prepared"}
	case agrees:
		return Result{Kind: Done, Unknown: o == OutcomeUnknown}
	}
	return Result{Kind: Contradicts, Outcome: o}
}

// Doubtful reports whether a response to commit or rollback must be confirmed with a status request.
// That applies to an unclear response, and to "unknown" in response to a commit, which is the most
// serious response possible. A participant may report it in error, for example while a row is not yet
// visible or a session is still ending.
func Doubtful(p Phase, r *Result) bool {
	switch {
	case p != Commit && p != Rollback:
		return false
	case r.Kind == Indefinite:
		return r.Unclear
	}
	return p == Commit && r.Kind == Contradicts && r.Outcome == OutcomeUnknown
}

// Settled combines a doubtful response with word, the response to the subsequent status request. A
// status of "unknown" proves nothing by itself: for a commit, the commit's own response must have been
// "unknown" too, and a rollback still has to leave its tombstone.
func Settled(p Phase, doubtful, word *Result) Result {
	first := doubtful.Reason
	if doubtful.Kind == Contradicts {
		first = p.String() + " returned unknown"
	}
	r := Result{Reason: first + "; status: " + word.Reason}
	if word.Kind == Known {
		r.Reason = first + "; status: " + word.Outcome.String()
		if word.Outcome != OutcomePrepared && (word.Outcome != OutcomeUnknown || doubtful.Kind == Contradicts) {
			r = Finished(p, word.Outcome)
		}
	}
	if r.Kind == Indefinite {
		r.RetryAfter, r.TimedOut, r.Unavailable = max(doubtful.RetryAfter, word.RetryAfter), word.TimedOut, word.Unavailable
	}
	r.Reason = Printable(r.Reason, MaxReasonBytes)
	return r
}

// Printable returns s as a single line of at most limit bytes, for logs and consoles.
func Printable(s string, limit int) string {
	var b strings.Builder
	for _, r := range s {
		if !unicode.IsPrint(r) || r == utf8.RuneError {
			r = '.'
		}
		if b.Len()+utf8.RuneLen(r) > limit {
			break
		}
		b.WriteRune(r)
	}
	return b.String()
}
