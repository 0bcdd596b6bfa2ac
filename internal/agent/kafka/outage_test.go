//go:build integration

package kafka

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestAgentWithoutARouteToKafkaIsUnavailable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	proxy := f.kafka.Proxy(t)
	var cut atomic.Bool
	a := f.open(kgo.RequestRetries(1), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if cut.Load() {
			return nil, errors.New("no route")
		}
		return proxy.Dial(ctx, network, address)
	}))
	testkit.NoError(f, a.Publisher.Ping(f.ctx()))
	cut.Store(true)
	proxy.Intercept((*kafkatest.Request).Cut)
	c := f.pair(0)
	if err := a.do(f.ctx(), c); !errors.Is(participant.Diagnose(err), participant.ErrUnavailable) {
		t.Fatalf("publishing returned %v, want an outage", err)
	}
	if err := a.Publisher.Ping(f.ctx()); !errors.Is(participant.Diagnose(err), participant.ErrUnavailable) {
		t.Errorf("the ping returned %v, want an outage", err)
	}
	f.deliverAll(f.open(), c)
	f.audit(f.topic, c)
}
