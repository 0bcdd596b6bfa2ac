package wire

import "context"

// Limits on the fields of a Caller, which are stored in the log.
const (
	MaxCallerBytes = 256
	MaxReasonBytes = 1024
)

// Caller identifies the sender of a request, as authenticated by the node that received it. The leader
// of a transaction's home shard uses it to check that the caller owns the transaction.
type Caller struct {
	// Name is the identity's name. It is empty if authentication is off, and then everything is allowed.
	Name string `json:"Name,omitzero"`
	// Others lets this request read or roll back a transaction of another identity.
	Others bool `json:"Others,omitzero"`
	// Orphans limits a rollback to ids that never began. Any other id is left unchanged and gets
	// NOT_OWNER. That is all a participant needs to end an orphan.
	Orphans bool `json:"Orphans,omitzero"`
	// Reason is the operator's justification, for the audit trail. Unlike the other fields, it is passed
	// on even if authentication is off.
	Reason string `json:"Reason,omitzero"`
}

type callerKey struct{}

// WithCaller returns a context that carries the caller.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller that ctx carries, or the zero Caller.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}
