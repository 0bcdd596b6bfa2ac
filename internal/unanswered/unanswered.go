// Package unanswered carries word of a step without an answer from the service that sent it to the
// owner of the transaction, who must not commit. The client and the SDK, which do not import each
// other, pass it on in contexts:
//
//	Client.Enlist -> participant.Middleware -> (HTTP answer) -> participant.Transport -> Client.Run
package unanswered

import "context"

type key struct{ transaction string }

// Listen returns a context in which a Report on the transaction calls hear, and then whoever listened before.
func Listen(ctx context.Context, transaction string, hear func()) context.Context {
	return context.WithValue(ctx, key{transaction}, func() {
		hear()
		Report(ctx, transaction)
	})
}

// Report says that a step of the transaction may have been taken, although it counts as failed.
func Report(ctx context.Context, transaction string) {
	if hear, ok := ctx.Value(key{transaction}).(func()); ok {
		hear()
	}
}
