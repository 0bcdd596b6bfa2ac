// Package unanswered propagates the fact that a step got no response, from the service that sent the step
// to the transaction's owner, which must then not commit. The client and the SDK do not import each
// other, so they pass it through contexts:
//
//	Client.Enlist -> participant.Middleware -> (HTTP response) -> participant.Transport -> Client.Run
package unanswered

import "context"

type key struct{ transaction string }

// Listen returns a context in which a Report for the transaction calls hear, and then any outer listeners.
func Listen(ctx context.Context, transaction string, hear func()) context.Context {
	return context.WithValue(ctx, key{transaction}, func() {
		hear()
		Report(ctx, transaction)
	})
}

// Report signals that a step of the transaction may have been enlisted, although it appeared to fail.
func Report(ctx context.Context, transaction string) {
	if hear, ok := ctx.Value(key{transaction}).(func()); ok {
		hear()
	}
}
