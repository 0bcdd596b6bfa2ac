package outcome

import (
	"errors"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/refusal"
)

// The states of a row. They are stored, so they never change.
const (
	None       = "" // there is no row
	Prepared   = "prepared"
	Committed  = "committed"
	RolledBack = "rolled_back"
	ReadOnly   = "read_only"
	Refused    = "refused"
)

// IsState reports whether a stored state is known. Any other was written by a newer version or another program, and
// allows no conclusion.
func IsState(state string) bool {
	return slices.Contains([]string{Prepared, Committed, RolledBack, ReadOnly, Refused}, state)
}

// The responses that are not also states.
const (
	Yes     = "yes"
	No      = "no"
	Unknown = "unknown"
)

// Row is what the rules need of a branch's durable record.
type Row struct {
	State string
	Stamp // the highest seen
	Content
	Reason    string // of a refusal
	Retryable bool   // the refusal was caused by a conflict
	refusal.Detail
}

// Content identifies the work that a prepare requests.
type Content struct {
	Digest   string
	OpCount  int
	OnePhase bool
}

// Stamp orders the calls of a branch.
type Stamp struct {
	Term  uint64
	Token string
}

// ForgottenReason is the reason for refusing a branch below the watermark.
const ForgottenReason = "the transaction has ended and is forgotten (its id is below forgotten_below)"

// Package participant exports these errors, and documents them.
var (
	ErrStale     = errors.New("stale call")
	ErrForgotten = fmt.Errorf("%w: %s", ErrStale, ForgottenReason)
)

// Stale rejects a call with a lower term or an older fencing token than s.
func (s Stamp) Stale(call Stamp) error {
	switch {
	case call.Term < s.Term:
		return fmt.Errorf("%w: term %d, but %d was seen", ErrStale, call.Term, s.Term)
	case call.Token != "" && call.Token < s.Token: // a call without a token claims no locks
		return fmt.Errorf("%w: the fencing token is older than the one seen", ErrStale)
	}
	return nil
}

// Max returns the higher term and the higher token.
func (s Stamp) Max(call Stamp) Stamp { return Stamp{max(s.Term, call.Term), max(s.Token, call.Token)} }
