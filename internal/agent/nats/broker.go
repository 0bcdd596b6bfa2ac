package nats

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/protocol/problem"
)

const (
	startTimeout = 10 * time.Second // for the requests that check the server at startup
	// lookupTimeout limits the stream lookup that precedes publishing a message. Publishing continues if
	// that lookup fails.
	lookupTimeout = time.Second
)

type (
	operation = publish.Operation[destination]
	message   = publish.Message[destination]
)

// broker implements publish.Broker.
type broker struct {
	client      *client
	streams     *streams
	permissions *permissions
	sequencer   *publish.Sequencer[destination]

	idStream string       // empty if the broker has no id
	verified atomic.Value // the id of the last server that had idStream
}

// open connects, and checks that the agent can validate messages.
func open(ctx context.Context, t *target, requestSweep func(context.Context), log *slog.Logger) (*broker, error) {
	c, err := connect(t, log)
	if err != nil {
		return nil, startError(t, err)
	}
	b := &broker{
		client: c, streams: &streams{client: c, log: log, known: map[string]*cachedStream{}},
		permissions: &permissions{client: c}, sequencer: publish.NewSequencer[destination](),
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if _, err = b.permissions.load(ctx); isUnreported(err) {
		log.Warn("NATS did not report the user's permissions, so validation may miss a lack of them; upgrade the server", "error", err)
		err = nil
	}
	if err == nil {
		err = b.identify(ctx, log)
	}
	if err != nil {
		c.close()
		return nil, startError(t, err)
	}
	b.streams.unusable = watchUnusableStreams(b.streams.lookUp, requestSweep, log)
	return b, nil
}

// startError explains a failure at startup. It is an UnreachableError unless a setting must change.
func startError(t *target, err error) error {
	var denied *deniedError
	var certificate *tls.CertificateVerificationError
	err = fmt.Errorf("NATS at %s: %w", t.servers, err)
	switch {
	case errors.As(err, &denied), errors.Is(err, errInboxDenied):
		return err
	case errors.Is(err, nats.ErrAuthorization), errors.Is(err, nats.ErrAuthExpired), errors.Is(err, nats.ErrAuthRevoked),
		errors.Is(err, nats.ErrNkeysNotSupported):
		return fmt.Errorf("%w: check the credentials in the DSN, --creds or --nkey", err)
	case errors.As(err, &certificate), errors.Is(err, nats.ErrSecureConnWanted), strings.Contains(err.Error(), "remote error: tls:"):
		return fmt.Errorf("%w: check the DSN's scheme and host, --dsn-ca and --dsn-cert", err)
	case errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount):
		return fmt.Errorf("%w: enable JetStream for the user's account", err)
	case errors.Is(err, nats.ErrNoResponders): // also on a leaf node whose hub is down
		err = fmt.Errorf("%w: JetStream is not running; start the server with --jetstream, or check the DSN's domain", err)
	}
	return &agent.UnreachableError{Err: err}
}

// Validate implements publish.Broker.
func (b *broker) Validate(ctx context.Context, op *operation) error {
	// A failed lookup must not hide a refusal that another check would find.
	unidentified := b.checkID(ctx)
	unavailable := unidentified
	for i := range op.Messages {
		m, err := encode(&op.Messages[i])
		if err != nil {
			return publish.AtMessage(i, err)
		}
		if unidentified != nil {
			// The server may belong to another broker. A stream or permission that is missing there must
			// not abort the transaction.
			continue
		}
		for _, check := range []func() error{
			func() error { return b.checkMaxPayload(m) },
			func() error { return b.streams.check(ctx, m.Subject, size(m)) },
			func() error { return b.permissions.check(ctx, m.Subject) },
		} {
			err := check()
			if publish.IsRefusal(err) {
				return publish.AtMessage(i, err)
			}
			unavailable = cmp.Or(unavailable, err)
		}
	}
	return unavailable
}

func (b *broker) checkMaxPayload(m *nats.Msg) error {
	s := b.client.current.Load()
	if err := s.outage(); err != nil {
		return err
	}
	if limit := s.conn.MaxPayload(); int64(size(m)) > limit {
		return publish.Refuse(publish.TooLarge, "the message has %d bytes with its headers; the server's max_payload is %d", size(m), limit)
	}
	return nil
}

// Publish implements publish.Broker.
func (b *broker) Publish(ctx context.Context, op *operation) error {
	return b.sequencer.Publish(op, func(m *message) error { return b.store(ctx, m) })
}

func (b *broker) store(ctx context.Context, message *message) error {
	m, err := encode(message)
	if err != nil {
		return err
	}
	if err := b.checkID(ctx); err != nil {
		return err
	}
	if err := cmp.Or(b.checkMaxPayload(m), b.refusalOfStream(ctx, m)); err != nil {
		return err
	}
	stream := b.streams.name(m.Subject)
	err = b.client.publish(ctx, m, stream)
	var denied *deniedError
	var rejected *jetstream.APIError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &denied):
		b.permissions.forget()
		return publish.Refuse(publish.NotAuthorized, "%v", denied)
	case errors.As(err, &rejected) && rejected.ErrorCode != jetstream.JSErrCodeStreamMessageExceedsMaximum:
		return fmt.Errorf("%s did not store the message: %s (error %d)",
			describeStream(stream, m.Subject), rejected.Description, rejected.ErrorCode)
	case rejected != nil, errors.Is(err, nats.ErrNoResponders):
		b.streams.forget(m.Subject) // the stream was deleted or changed
		if refusal := b.refusalOfStream(ctx, m); refusal != nil {
			return refusal
		}
	}
	return fmt.Errorf("publish to %q: %w", m.Subject, err)
}

// describeStream names a stream for an error message. It prefers the stream's name, because subjects are redacted from
// what operators see. name is empty if it is unknown.
func describeStream(name, subject string) string {
	if name == "" {
		return fmt.Sprintf("the stream of %q", subject)
	}
	return fmt.Sprintf("stream %q", name)
}

// refusalOfStream returns a refusal if the message has no stream that would store it. Sending the message anyway would
// deliver a copy to plain subscribers in each attempt. A failed lookup is ignored, because a stream can accept messages
// while the JetStream API has no leader.
func (b *broker) refusalOfStream(ctx context.Context, m *nats.Msg) error {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if err := b.streams.check(ctx, m.Subject, size(m)); publish.IsRefusal(err) {
		return err
	}
	return nil
}

// Close implements publish.Broker.
func (b *broker) Close() {
	b.streams.unusable.close()
	b.client.close()
}

// Problems implements problem.Lister.
func (b *broker) Problems() problem.Listed {
	return problem.Listed{UnusableStreams: b.streams.unusable.causes()}
}

// Ping implements publish.Broker.
func (b *broker) Ping(context.Context) error { return b.client.outage() }
