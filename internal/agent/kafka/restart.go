package kafka

import (
	"context"
	"log/slog"

	"github.com/twmb/franz-go/pkg/kgo"
)

// CheckRestart implements agent.RestartChecker. It opens no session, so it fences no producer.
func (b *broker) CheckRestart(ctx context.Context) error {
	client, err := kgo.NewClient(b.options...)
	if err != nil {
		return b.target.Redact(err)
	}
	defer client.Close()
	fresh := newTopics(client, b.topics.marker, slog.New(slog.DiscardHandler))
	err = fresh.checkMarkerTopic(fresh.lookup(ctx, fresh.marker))
	for lane := int32(0); err == nil && lane < laneCount; lane++ {
		err = findCoordinator(ctx, client, fresh.transactionalID(lane))
	}
	if err != nil {
		return b.target.Redact(explain(err, b.target))
	}
	return nil
}
