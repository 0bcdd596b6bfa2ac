//go:build integration

package kafka

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

var cluster = flag.Bool("kafka.cluster", false, "make TestBrokerCrashLosesAndRepeatsNoMessage also kill one broker of three")

// startCluster starts three brokers. The first is also the only controller.
func startCluster(t *testing.T) (nodes []*localserver.Kafka) {
	location, err := kafkatest.Installation()
	if err != nil {
		t.Fatal(err)
	}
	var starting errgroup.Group
	for id := 1; id <= 3; id++ {
		node, err := localserver.NewKafka(localserver.Options{Location: location})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(node.Close)
		nodes = append(nodes, node)
		settings := []string{
			fmt.Sprint("node.id=", id), "controller.quorum.voters=1@" + nodes[0].Controller, "min.insync.replicas=2", "initial.broker.registration.timeout.ms=300000",
			"transaction.state.log.replication.factor=3", "transaction.state.log.min.isr=2", "transaction.state.log.num.partitions=3",
		}
		if id > 1 {
			settings = append(settings, "process.roles=broker", "listeners=PLAINTEXT://"+node.Address)
		}
		starting.Go(func() error {
			if err := node.Configure(settings...); err != nil {
				return err
			}
			return node.Start(t.Context(), func(context.Context) error { return nil })
		})
	}
	if err := starting.Wait(); err != nil {
		t.Fatal(err)
	}
	return nodes
}

// testReplicaCrash kills one of three brokers under load. That broker leads partitions of both topics and of the
// transaction log.
func testReplicaCrash(t *testing.T) {
	nodes := startCluster(t)
	f := &fixture{T: t, service: "events", topic: "orders", kafka: &kafkatest.Broker{Addr: nodes[0].Address}}
	client, err := f.kafka.Client()
	testkit.NoError(f, err)
	defer client.Close()
	defer func() { t.Logf("the agent's log:\n%s", f.logs.String()) }()
	f.admin = kadm.NewClient(client)
	poller.Await(f, "three brokers", func() bool {
		_, err := f.admin.CreateTopic(f.Context(), 3, 3, nil, f.topic)
		return err == nil
	})
	a := f.open()
	var delivered atomic.Int64
	finished := make(chan struct{})
	var loaded sync.WaitGroup
	defer loaded.Wait()
	defer close(finished)
	loaded.Go(func() {
		f.load([]*testAgent{a, a}, func(n int) bool {
			delivered.Store(int64(n))
			return isClosed(finished)
		})
	})
	progress := func() {
		goal := delivered.Load() + 50
		poller.Await(f, "progress", func() bool {
			ctx, cancel := context.WithTimeout(f.Context(), time.Second)
			defer cancel()
			op, err := publish.Decode[destination](f.pair(0))
			testkit.NoError(f, err)
			if err := a.broker.Validate(ctx, op); publish.IsRefusal(err) {
				t.Errorf("refused: %v", err)
			}
			return delivered.Load() >= goal || f.Failed()
		})
	}
	progress()
	if strings.Contains(f.logs.String(), "may lose messages") {
		t.Error("the agent warned about a replicated topic")
	}
	nodes[2].Kill()
	progress()
}
