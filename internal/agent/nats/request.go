package nats

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Every plain subscriber of a subject also receives the requests to that subject, and may reply before the server does.
// The library's request methods return the first reply, so the agent manages its own inbox instead.

// roundTrip sends m, and returns the first reply that decodes from JSON into a T and that genuine accepts.
func roundTrip[T any](ctx context.Context, s *session, m nats.Msg, genuine func(*T) bool) (*T, error) {
	replies := make(chan *T, 1) // nil if the subject has no subscribers
	m.Reply = s.inbox + strconv.FormatUint(s.requests.Add(1), 36)
	s.waiting.Store(m.Reply, func(m *nats.Msg) {
		reply := new(T)
		if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
			reply = nil
		} else if json.Unmarshal(m.Data, reply) != nil || !genuine(reply) {
			return
		}
		select {
		case replies <- reply:
		default:
		}
	})
	defer s.waiting.Delete(m.Reply)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := s.conn.PublishMsg(&m); err != nil {
		return nil, err
	}
	select {
	case reply := <-replies:
		if reply == nil {
			return nil, nats.ErrNoResponders
		}
		return reply, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *session) dispatch(m *nats.Msg) {
	if receive, ok := s.waiting.Load(m.Subject); ok {
		receive.(func(*nats.Msg))(m)
	}
}

// apiResponse has the fields that the agent reads from responses of the JetStream API.
type apiResponse struct {
	Type    string                 `json:"type"`
	Error   *jetstream.APIError    `json:"error"`
	Streams []string               `json:"streams"`
	Config  jetstream.StreamConfig `json:"config"`
}

// api calls an endpoint of the JetStream API, such as STREAM.NAMES.
func (c *client) api(ctx context.Context, endpoint string, body map[string]any) (response *apiResponse, err error) {
	m := nats.Msg{Subject: "$JS.API." + endpoint}
	if c.target.domain != "" {
		m.Subject = "$JS." + c.target.domain + ".API." + endpoint
	}
	if body != nil {
		if m.Data, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	err = c.call(ctx, "$JS.API."+endpoint, func(ctx context.Context, s *session) (err error) {
		response, err = roundTrip(ctx, s, m, func(r *apiResponse) bool {
			return strings.HasPrefix(r.Type, "io.nats.jetstream.") || r.Error != nil && r.Error.ErrorCode != 0
		})
		return err
	})
	if err == nil && response.Error != nil {
		return nil, response.Error
	}
	return response, err
}

// streamOf returns the name of the stream that covers a subject, or "" if there is none.
func (c *client) streamOf(ctx context.Context, subject string) (string, error) {
	response, err := c.api(ctx, "STREAM.NAMES", map[string]any{"subject": subject})
	if err != nil || len(response.Streams) == 0 {
		return "", err
	}
	return response.Streams[0], nil
}

// acknowledgment is a stream's reply to a message.
type acknowledgment struct {
	Stream   string              `json:"stream"`
	Sequence uint64              `json:"seq"`
	Error    *jetstream.APIError `json:"error"`
}

// publish returns nil once the stream has stored m. If the stream's name is empty, any stream's acknowledgment counts.
func (c *client) publish(ctx context.Context, m *nats.Msg, stream string) error {
	return c.call(ctx, m.Subject, func(ctx context.Context, s *session) error {
		ack, err := roundTrip(ctx, s, nats.Msg{Subject: m.Subject, Header: m.Header, Data: m.Data}, func(a *acknowledgment) bool {
			return a.Stream != "" && (stream == "" || a.Stream == stream)
		})
		switch {
		case err != nil:
			return err
		case ack.Error != nil:
			return ack.Error
		case ack.Sequence == 0:
			// Older clusters report a duplicate as soon as a copy is proposed, although that copy may still fail.
			return fmt.Errorf("stream %q has not stored the message yet; "+
				"a server with version 2.10 may ignore retries until its duplicate window has passed", ack.Stream)
		}
		return nil
	})
}
