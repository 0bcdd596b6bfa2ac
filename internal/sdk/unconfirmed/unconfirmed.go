// Package unconfirmed marks the context of a commit request that follows a local COMMIT with an error. A coordinator
// asks the database instead, but assenttest's Recorder has no agent.
package unconfirmed

import "context"

type key struct{}

// Mark returns a context for which Is holds.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Is reports whether the local COMMIT returned an error.
func Is(ctx context.Context) bool { return ctx.Value(key{}) != nil }
