package nats

import (
	"errors"
	"strings"
	"unicode"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/net/http/httpguts"

	"github.com/assent-tx/assent/internal/agent/publish"
)

// CheckHeader implements publish.Destination.
func (destination) CheckHeader(h publish.Header) error {
	switch {
	case h.Kind != publish.TextHeader:
		return errors.New("is not a string in headers: NATS carries only text")
	case !httpguts.ValidHeaderFieldName(h.Name):
		return errors.New("has an invalid name: NATS allows only the characters of an HTTP header's name")
	case strings.HasPrefix(strings.ToLower(h.Name), "nats-"): // these are instructions to the server
		return errors.New("is reserved: names must not start with Nats-")
	case strings.ContainsFunc(h.Value, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
		return errors.New("has a control character in its value")
	case strings.Trim(h.Value, " \t") != h.Value:
		return errors.New("has whitespace around its value, which NATS would remove")
	}
	return nil
}

// encode returns a message as it is sent. It refuses headers that a server or a consumer would misread.
func encode(m *message) (*nats.Msg, error) {
	header := make(nats.Header, len(m.Headers)+1)
	for _, h := range m.Headers {
		switch {
		case strings.Contains(h.Name+" "+h.Value, jetstream.MsgIDHeader):
			// When older servers look for that header, they stop at the first occurrence of its name, even inside
			// another header, such as the tracestate that the agent adds.
			return nil, publish.Refuse(publish.InvalidPayload,
				"header %.64q contains the text %s, which keeps some servers from detecting duplicates: remove it", h.Name, jetstream.MsgIDHeader)
		case h.Name == "Status" && len(m.Value) == 0:
			return nil, publish.Refuse(publish.InvalidPayload,
				`header "Status" is reserved in an empty message, which consumers would take for a status of the server`)
		}
		header.Set(h.Name, h.Value)
	}
	header.Set(jetstream.MsgIDHeader, m.ID)
	return &nats.Msg{Subject: m.To.Subject, Header: header, Data: m.Value}, nil
}

// size returns the bytes that count against the limits of server and stream: the headers and the value.
func size(m *nats.Msg) int { return m.Size() - len(m.Subject) }
