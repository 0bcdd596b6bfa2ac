package agentlink

import "context"

type firstBeganKey struct{}

// WithFirstBegan returns a context for participant.Participant.Execute. ms is the Unix time at which the transaction's
// first attempt began. A node passes it to its own agents in this way, because the field of participant.Call is private.
func WithFirstBegan(ctx context.Context, ms uint64) context.Context {
	return context.WithValue(ctx, firstBeganKey{}, ms)
}

// FirstBegan returns the time that was passed to WithFirstBegan, or 0.
func FirstBegan(ctx context.Context) (ms uint64) {
	ms, _ = ctx.Value(firstBeganKey{}).(uint64)
	return ms
}
