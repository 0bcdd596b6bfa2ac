package agentlink

import "context"

type adoptedKey struct{}

// OnAdopted returns a context for participant.Registrar.Run. Run calls f whenever the coordinator has adopted the
// registration for a service that is draining. The instance then gets the calls of the open transactions, although Run
// does not count it as registered.
func OnAdopted(ctx context.Context, f func()) context.Context {
	return context.WithValue(ctx, adoptedKey{}, f)
}

// ReportAdopted calls the function that was passed to OnAdopted, if any.
func ReportAdopted(ctx context.Context) {
	if f, ok := ctx.Value(adoptedKey{}).(func()); ok {
		f()
	}
}
