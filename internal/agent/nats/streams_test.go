package nats

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/agent/publish"
)

func TestStreamsThatOneCrashWouldEmptyAreRefused(t *testing.T) {
	for name, test := range map[string]struct {
		config  jetstream.StreamConfig
		refused bool
	}{
		"defaults":          {jetstream.StreamConfig{Replicas: 1}, false},
		"bounded retention": {jetstream.StreamConfig{Replicas: 1, MaxMsgs: 10, Discard: jetstream.DiscardOld}, false},
		"replicated memory": {jetstream.StreamConfig{Replicas: 3, Storage: jetstream.MemoryStorage}, false},
		"memory":            {jetstream.StreamConfig{Replicas: 1, Storage: jetstream.MemoryStorage}, true},
		"asynchronous":      {jetstream.StreamConfig{Replicas: 1, PersistMode: jetstream.AsyncPersistMode}, true},
	} {
		if err := accepts(&test.config, 1); publish.IsRefusal(err) != test.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
