// Package rabbitmq is the agent for RabbitMQ, over AMQP 0-9-1. The agent's action "publish" stores messages in queues
// after a transaction has committed.
//
// RabbitMQ does not deduplicate, so delivery is at least once, and every copy of a message has the same message-id. The
// agent stores only an id for the broker (id.go), and any number of agents can serve one service.
//
// A message counts as stored when the broker has confirmed the message and has not returned it as unroutable. While a
// queue rejects messages or does not confirm them, the agent publishes only probes to it; see failing.go.
//
// Validation never hands a message to an exchange; see validate.go. Validation does not use the connection that
// publishes messages, but a connection of its own. The reason is that the broker reports each refusal by closing a
// channel. If a frame is sent on that channel while the broker closes it, the broker may close the whole connection.
package rabbitmq
