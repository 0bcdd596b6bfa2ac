package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/agent/publish"
)

// RabbitMQ reports no id to AMQP clients. Its default cluster_name cannot serve as an id, because that name differs
// between nodes and changes with the host name. The first agent of a virtual host therefore stores an id itself, as an
// argument of an unused exchange. All nodes share that exchange.
//
// The only way to read an exchange's argument is to declare the exchange with another value, and parse the error. The
// id is stored in alternate-exchange, because that is the only argument that the broker compares.
const idExchange = "assent.id"

var storedID = regexp.MustCompile(`but current is .*'assent\.id\.([0-9a-f]{16})'`)

// identify returns the id of the virtual host. If the virtual host has no id, identify stores a new id. It returns ""
// if there may be an id that the agent cannot read.
func (c *connection) identify(ctx context.Context) (string, error) {
	var id string
	// Each declaration proposes a new value. If there is no id yet, the first declaration stores its value, and the
	// second declaration reads the stored id. The second declaration is needed because two agents' concurrent first
	// declarations may both succeed.
	err := c.use(ctx, func(ch *channel) (err error) {
		const durable, autoDelete, internal, noWait = true, false, true, false
		for i := 0; i < 2 && err == nil; i++ {
			err = ch.ExchangeDeclare(idExchange, amqp.ExchangeFanout, durable, autoDelete, internal, noWait,
				amqp.Table{"alternate-exchange": idExchange + "." + publish.NewID()})
		}
		return err
	})
	switch e, ok := errors.AsType[*amqp.Error](err); {
	case err == nil:
	case ok && e.Code == amqp.AccessRefused:
		err = c.use(ctx, func(ch *channel) error {
			return ch.ExchangeDeclarePassive(idExchange, amqp.ExchangeFanout, false, false, false, false, nil)
		})
		if e, ok := errors.AsType[*amqp.Error](err); ok && e.Code == amqp.NotFound {
			id = publish.Unidentified
		}
	case ok && e.Code == amqp.PreconditionFailed:
		if match := storedID.FindStringSubmatch(e.Reason); match != nil {
			id = "rabbitmq:" + match[1]
		}
	default:
		return "", fmt.Errorf("read the broker's id from the exchange %s: %w", idExchange, err)
	}
	return id, nil
}
