package rabbitmq

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/text/input"
)

// maxShortString is the limit of AMQP for names and most properties, in bytes.
const maxShortString = 255

// maxExpiration is the longest time to live that RabbitMQ accepts.
const maxExpiration = 10 * 365 * 24 * time.Hour

// directReplyTo is the pseudo-queue for replies to the publishing channel. RabbitMQ closes a channel that names it in
// reply_to without consuming from it.
const directReplyTo = "amq.rabbitmq.reply-to"

type (
	operation = publish.Operation[destination]
	message   = publish.Message[destination]
)

// destination holds the fields of a message that are specific to RabbitMQ.
type destination struct {
	Exchange   string `json:"exchange"` // empty for the default exchange, which routes by the name of a queue
	RoutingKey string `json:"routing_key"`

	Mandatory     *bool          `json:"mandatory"` // nil leaves it to --allow-unroutable
	Priority      int            `json:"priority"`
	Expiration    publish.Scalar `json:"expiration"`
	CorrelationID string         `json:"correlation_id"`

	Type            string         `json:"type"`
	ContentEncoding string         `json:"content_encoding"`
	ReplyTo         string         `json:"reply_to"`
	AppID           string         `json:"app_id"`
	Timestamp       publish.Scalar `json:"timestamp"`
}

// Check implements publish.Destination.
func (d destination) Check() error {
	switch {
	case d.Exchange == "" && d.RoutingKey == "":
		return errors.New("set exchange, or set routing_key to the name of a queue")
	case max(len(d.Exchange), len(d.RoutingKey), len(d.CorrelationID)) > maxShortString:
		return fmt.Errorf("exchange, routing_key and correlation_id may have at most %d bytes", maxShortString)
	case max(len(d.Type), len(d.ContentEncoding), len(d.ReplyTo), len(d.AppID)) > maxShortString:
		return fmt.Errorf("type, content_encoding, reply_to and app_id may have at most %d bytes", maxShortString)
	case d.ReplyTo == directReplyTo:
		return fmt.Errorf("reply_to is %s, which works only if the publisher consumes the reply itself: name a queue", directReplyTo)
	case d.Priority < 0 || d.Priority > math.MaxUint8:
		return fmt.Errorf("priority is %d: use 0 to %d", d.Priority, math.MaxUint8)
	}
	if _, err := d.timestamp(); err != nil {
		return err
	}
	_, err := d.expiration()
	return err
}

// timestamp returns the zero time if the message has none. Besides milliseconds, it accepts seconds since 1970, which
// are AMQP's own unit. No number is a valid time in both units.
func (d destination) timestamp() (time.Time, error) {
	if d.Timestamp == "" {
		return time.Time{}, nil
	}
	if at, err := publish.Timestamp(d.Timestamp + "000"); err == nil {
		return at, nil
	}
	return publish.Timestamp(d.Timestamp)
}

// expiration returns the AMQP property, which is a number of milliseconds or empty.
func (d destination) expiration() (string, error) {
	text := string(d.Expiration)
	if text == "" {
		return "", nil
	}
	if strings.Trim(text, "0123456789") == "" {
		text += "ms"
	}
	ttl, err := input.Duration(text)
	if err != nil || ttl < 0 || ttl > maxExpiration || ttl%time.Millisecond != 0 {
		return "", fmt.Errorf(`expiration is %.64q: use a duration of up to 10 years in whole milliseconds, such as "90s" or 90000`, d.Expiration)
	}
	return strconv.FormatInt(ttl.Milliseconds(), 10), nil
}

// encode returns a message as it is sent. It refuses headers that exceed frameBytes, which would make the broker
// close the connection. frameBytes is 0 if there is no limit.
func encode(m *message, frameBytes int) (amqp.Publishing, error) {
	p := amqp.Publishing{Headers: make(amqp.Table, len(m.Headers)), DeliveryMode: amqp.Persistent, MessageId: m.ID, Body: m.Value}
	p.Priority, p.CorrelationId = uint8(m.To.Priority), m.To.CorrelationID
	p.Expiration, _ = m.To.expiration() // Check has accepted it
	p.Timestamp, _ = m.To.timestamp()   // likewise
	p.Type, p.ContentEncoding, p.ReplyTo, p.AppId = m.To.Type, m.To.ContentEncoding, m.To.ReplyTo, m.To.AppID
	if m.JSON {
		p.ContentType = "application/json"
	}
	size := 0
	for _, h := range m.Headers {
		if isContentType(h) {
			p.ContentType = h.Value
			continue
		}
		value, _ := fieldValue(h) // CheckHeader has accepted it
		p.Headers[h.Name] = value
		size += 1 + len(h.Name) + fieldSize(value)
	}
	// The frame's envelope, the content header, the length of the table, and the other properties.
	size += 8 + 14 + 4 + 1 + len(p.ContentType) + 1 + 1 + len(p.MessageId) + 1 + 1 + len(p.CorrelationId) + 1 + len(p.Expiration)
	for _, property := range []string{p.Type, p.ContentEncoding, p.ReplyTo, p.AppId} {
		if property != "" {
			size += 1 + len(property)
		}
	}
	if !p.Timestamp.IsZero() {
		size += 8
	}
	if frameBytes > 0 && size > frameBytes {
		return p, publish.Refuse(publish.TooLarge, "the headers need a frame of %d bytes; RabbitMQ's frame_max is %d", size, frameBytes)
	}
	return p, nil
}

// refusalOf converts the error with which the broker closed a channel into a refusal, if the error names a
// lasting cause. It returns other errors as they are. RabbitMQ uses the same codes for outages, so
// refusalOf must also look at the text.
func refusalOf(err error) error {
	e, ok := errors.AsType[*amqp.Error](err)
	if !ok || !e.Server {
		return err
	}
	_, reason, _ := strings.Cut(e.Reason, " - ")
	switch {
	case e.Code == amqp.NotFound && (strings.HasPrefix(reason, "no exchange ") || strings.HasPrefix(reason, "no queue ")):
		// RabbitMQ also uses this code when a queue's node is down ("home node … is down"). That is temporary, so it
		// must not count as a missing destination.
		return publish.Refuse(publish.NoDestination, "%s: declare it, or correct the name", reason)
	case e.Code == amqp.AccessRefused && strings.HasPrefix(reason, "cannot publish to internal "):
		return publish.Refuse(publish.NotAuthorized, "%s", reason)
	case e.Code == amqp.AccessRefused && isDenial(reason):
		return publish.Refuse(publish.NotAuthorized, "%s: give the user write permission", reason)
	case e.Code == amqp.PreconditionFailed && strings.HasPrefix(reason, "message size "):
		return publish.Refuse(publish.TooLarge, "%s", reason)
	}
	return err
}

// isDenial distinguishes missing permissions from the failure of an authorization backend, such as an LDAP
// server that is down. A reason that the broker has truncated could be either.
func isDenial(reason string) bool {
	return strings.Contains(reason, " refused for user ") &&
		!strings.Contains(reason, " returned an error") && !strings.HasSuffix(reason, "...")
}
