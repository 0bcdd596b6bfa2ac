package wire

import "context"

// Limits of a caller, which the log keeps.
const (
	MaxCallerBytes = 256
	MaxReasonBytes = 1024
)

// Caller is who makes a request, as the node that took it has verified. The leader of a
// transaction's home checks by it whether the transaction is the caller's.
type Caller struct {
	// Name is that of the identity. Without one there are no logins, and everything is allowed.
	Name string `json:"Name,omitzero"`
	// Others lets this request read or roll back a transaction of another identity.
	Others bool `json:"Others,omitzero"`
	// Orphans limits a rollback to ids that never began: any other is answered NOT_OWNER and
	// stays as it is. That is all that a participant needs to end an orphan.
	Orphans bool `json:"Orphans,omitzero"`
	// Reason is why an operator does this, for the audit trail; with or without logins.
	Reason string `json:"Reason,omitzero"`
}

type callerKey struct{}

// WithCaller returns a context whose request is the caller's.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns who makes a request: the zero Caller if nobody has said.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}
