//go:build integration

package nats

import (
	"log/slog"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/natstest"
)

func TestAgentsThatStartTogetherCreateOneID(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t)
	var opening sync.WaitGroup
	for range 8 {
		opening.Go(func() {
			env := &agent.Environment{Service: "events", Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()}
			if backend, err := dsn(server.Address).Open(t.Context(), env); err != nil {
				t.Error(err)
			} else {
				backend.Close()
			}
		})
	}
	opening.Wait()
	var names []string
	for name := range server.Connect(t).StreamNames(t.Context(), jetstream.WithStreamListSubject(idSubject)).Name() {
		names = append(names, name)
	}
	if len(names) != 1 {
		t.Errorf("the streams of the id are %q, want one", names)
	}
}
