package sqlagent

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/participant"
)

// Class is the cause of a no vote, as the metrics label it.
type Class string

// The classes of no votes.
const (
	ClassPayload          Class = "payload"
	ClassStatement        Class = "statement"
	ClassExpectation      Class = "expectation"
	ClassResult           Class = "result"
	ClassLockTimeout      Class = "lock_timeout"
	ClassStatementTimeout Class = "statement_timeout"
)

// StatementError identifies the statement that failed.
type StatementError struct {
	Operation, Statement int
	Err                  error
	key                  string // see Operation
}

func (e *StatementError) Error() string {
	return fmt.Sprintf("operations[%d].%s[%d]: %v", e.Operation, cmp.Or(e.key, "statements"), e.Statement, e.Err)
}

func (e *StatementError) Unwrap() error { return e.Err }

// rejectedError is the rejection of a statement by the agent itself rather than by the server.
type rejectedError struct {
	class    Class
	text     string
	code     string
	verbatim bool // text is the whole reason, without the statement's position
}

func (e *rejectedError) Error() string { return e.text }

// Reject returns the error with which the agent rejects a statement. VoteFor turns the error into a vote, after the
// statement's position has been added.
func Reject(class Class, format string, args ...any) error {
	return &rejectedError{class: class, text: fmt.Sprintf(format, args...)}
}

// RejectWithCode is like Reject for a refusal with a code. The message is the whole reason.
func RejectWithCode(class Class, code, message string) error {
	return &rejectedError{class: class, text: message, code: code, verbatim: true}
}

// unmet returns the rejection of a statement that has changed or returned an unexpected number of rows.
func (e *Expectation) unmet(rows int64) error {
	if e.Message != "" {
		return RejectWithCode(ClassExpectation, e.Code, e.Message)
	}
	return &rejectedError{class: ClassExpectation, text: fmt.Sprintf("expected %d rows, got %d", *e.Rows, rows), code: e.Code}
}

// VoteFor returns the no vote for an error that wraps one from Reject, and nil for any other error.
func VoteFor(err error) error {
	var rejected *rejectedError
	if !errors.As(err, &rejected) {
		return nil
	}
	reason := err
	if rejected.verbatim {
		reason = rejected
	}
	return atStatementOf(err, NoWithCode(rejected.class, rejected.code, "%v", reason))
}

// NoFor returns the no vote for an error with which the server or its driver has rejected a statement.
func NoFor(err error) error { return atStatementOf(err, No(ClassStatement, "%v", err)) }

// NoAt is like No for the operation at index in its branch.
func NoAt(index int, class Class, format string, args ...any) error {
	no := participant.No(fmt.Sprintf("operations[%d]: ", index) + fmt.Sprintf(format, args...))
	return &voteError{class: class, error: participant.AtOperation(index, no)}
}

// atStatementOf returns the vote no. If err identifies a failed statement, the vote is attributed to that
// statement's operation.
func atStatementOf(err, no error) error {
	at, located := errors.AsType[*StatementError](err)
	if vote, isVote := errors.AsType[*voteError](no); located && isVote {
		vote.error = participant.AtOperation(at.Operation, vote.error)
	}
	return no
}

// voteError is a no vote with its class.
type voteError struct {
	class Class
	error
	cause error // see WithCause; not wrapped, or the SDK would act on it
}

func (e *voteError) Unwrap() error { return e.error }

// WithCause returns err. If err is a no vote, WithCause records cause in it as the error that led to the vote.
func WithCause(err, cause error) error {
	if no, ok := errors.AsType[*voteError](err); ok {
		no.cause = cause
	}
	return err
}

// No is participant.No with a class.
func No(class Class, format string, args ...any) error {
	return &voteError{class: class, error: participant.No(fmt.Sprintf(format, args...))}
}

// NoWithCode is participant.NoWithCode with a class. The code may be empty.
func NoWithCode(class Class, code, format string, args ...any) error {
	if code == "" {
		return No(class, format, args...)
	}
	return &voteError{class: class, error: participant.NoWithCode(code, fmt.Sprintf(format, args...))}
}

// Conflict is participant.Conflict with a class.
func Conflict(class Class, format string, args ...any) error {
	return &voteError{class: class, error: participant.Conflict(fmt.Sprintf(format, args...))}
}
