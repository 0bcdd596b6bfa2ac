package rabbitmq

import (
	"context"
	"errors"

	amqp "github.com/rabbitmq/amqp091-go"
)

// CheckRestart implements agent.RestartChecker. It only logs in, because reading the broker's id could store one.
func (b *broker) CheckRestart(ctx context.Context) error {
	err := b.publishing.tryLogin(ctx)
	if errors.Is(err, amqp.ErrCredentials) { // see open
		err = b.publishing.tryLogin(ctx)
	}
	if err != nil {
		return startError(b.publishing.target, err)
	}
	return nil
}

// tryLogin succeeds if any host accepts a new connection.
func (c *client) tryLogin(ctx context.Context) (failures error) {
	for _, host := range c.target.hosts {
		conn, err := dial(ctx, c.target, host, c.name, c.maxChannels, c.setUp)
		if err == nil {
			conn.close()
			return nil
		}
		failures = errors.Join(failures, err)
	}
	return failures
}
