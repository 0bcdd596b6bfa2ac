package nats

import (
	"context"
	"log/slog"
)

// CheckRestart implements agent.RestartChecker. It reads the broker's id as open does, but stores none.
func (b *broker) CheckRestart(ctx context.Context) error {
	t := b.client.target
	fresh, err := connect(t, slog.New(slog.DiscardHandler))
	if err != nil {
		return startError(t, err)
	}
	defer fresh.close()
	if _, _, err = fresh.describeUser(ctx); err == nil || isUnreported(err) {
		_, err = fresh.streamOf(ctx, idSubject)
	}
	if err != nil {
		return startError(t, err)
	}
	return nil
}
