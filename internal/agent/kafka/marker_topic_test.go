//go:build integration

package kafka

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The broker is configured as the first of three.
func TestMarkerTopicIsNotCreatedWhileTheClusterStarts(t *testing.T) {
	t.Parallel()
	f := &fixture{T: t, service: "events", kafka: kafkatest.Start(t, "transaction.state.log.replication.factor=3")}
	s := &Settings{Connection: agent.Connection{DSN: f.kafka.DSN()}}
	_, err := s.Open(f.ctx(), &agent.Environment{Service: f.service, Logger: slog.New(slog.DiscardHandler)})
	if _, waits := errors.AsType[*agent.UnreachableError](err); !waits {
		t.Fatalf("the agent does not wait: %v", err)
	}
	client, err := f.kafka.Client()
	testkit.NoError(f, err)
	defer client.Close()
	topics, err := kadm.NewClient(client).ListTopics(f.ctx())
	testkit.NoError(f, err)
	if topics.Has(f.markerTopic()) {
		t.Error("the marker topic was created on a single broker")
	}
}
