//go:build deep

package natstest

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestMessageSurvivesKill(t *testing.T) {
	s := Start(t)
	js := s.Connect(t)
	if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "orders"}); err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(t.Context(), "orders", []byte("paid")); err != nil {
		t.Fatal(err)
	}
	s.Kill()
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	messages, err := Messages(t.Context(), s.Connect(t), "orders")
	if err != nil || len(messages) != 1 || string(messages[0].Data()) != "paid" {
		t.Fatalf("got %d messages, error %v; want the one that was published", len(messages), err)
	}
}
