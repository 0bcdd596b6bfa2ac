package wire

import (
	"context"
	"sync/atomic"
)

// Forwarding records the node to which a request was forwarded, so that the response can point clients
// directly to that node.
type Forwarding struct{ to atomic.Pointer[string] }

type forwardingKey struct{}

// WithForwarding returns a context that records where its request is forwarded.
func WithForwarding(ctx context.Context) (context.Context, *Forwarding) {
	f := &Forwarding{}
	return context.WithValue(ctx, forwardingKey{}, f), f
}

// NoteForwarding records the node to which a request was forwarded. The last call wins.
func NoteForwarding(ctx context.Context, name string) {
	if f, ok := ctx.Value(forwardingKey{}).(*Forwarding); ok {
		f.to.Store(&name)
	}
}

// To returns the node's name, or "" if the request was executed by the node that received it.
func (f *Forwarding) To() string {
	if to := f.to.Load(); to != nil {
		return *to
	}
	return ""
}
