//go:build integration

package kafka

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// testTimeout only ends a test that hangs.
const testTimeout = 5 * time.Minute

var (
	started *kafkatest.Broker
	// sharedBroker starts the broker on first use. A test that kills it must not be parallel.
	sharedBroker = sync.OnceValues(func() (b *kafkatest.Broker, err error) {
		started, err = kafkatest.New("log.cleaner.backoff.ms=500")
		return started, err
	})
)

type brokerStopper struct{ *testing.M }

func (m brokerStopper) Run() int {
	code := m.M.Run()
	if started != nil {
		started.Close()
	}
	return code
}

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(brokerStopper{m}) }

// fixture is a service name and a topic of its own on the shared broker.
type fixture struct {
	*testing.T
	kafka   *kafkatest.Broker
	admin   *kadm.Client
	service string
	topic   string
	logs    testkit.LogBuffer
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{T: t, service: strings.ToLower(rand.Text()[:10])}
	var err error
	f.kafka, err = sharedBroker()
	testkit.NoError(f, err)
	client, err := f.kafka.Client()
	testkit.NoError(f, err)
	f.admin = kadm.NewClient(client)
	t.Cleanup(func() {
		client.Close()
		if t.Failed() {
			t.Logf("the agents' log:\n%s", f.logs.String())
		}
	})
	f.topic = f.createTopic("orders", 2, nil)
	return f
}

func (f *fixture) ctx() context.Context {
	ctx, cancel := context.WithTimeout(f.Context(), testTimeout)
	f.Cleanup(cancel)
	return ctx
}

func (f *fixture) markerTopic() string { return "assent-" + f.service }

func (f *fixture) createTopic(suffix string, partitions int32, settings map[string]string) string {
	f.Helper()
	name := f.service + "." + suffix
	testkit.NoError(f, f.kafka.CreateTopic(f.ctx(), name, partitions, settings))
	return name
}

func (f *fixture) deleteTopic(name string) {
	f.Helper()
	_, err := f.admin.DeleteTopic(f.ctx(), name)
	testkit.NoError(f, err)
	poller.Await(f, "the deletion of "+name, func() bool {
		topics, err := f.admin.ListTopics(kadm.WithAuthorizedOps(f.Context())) // bypasses the client's cache
		return err == nil && !topics.Has(name)
	})
}

var poller = testkit.Poller{Timeout: testTimeout, Interval: 100 * time.Millisecond}

// testAgent is an agent without its HTTP server and its coordinator.
type testAgent struct {
	*publish.Publisher[destination]
	broker *broker
	close  func()
}

// tryOpen opens an agent as the command does, retrying while the broker is unreachable.
func (f *fixture) tryOpen(s *Settings) (*testAgent, error) {
	if s.DSN == "" {
		s.DSN = f.kafka.DSN()
	}
	env := &agent.Environment{Service: f.service, Logger: slog.New(slog.NewTextHandler(&f.logs, nil))}
	for ctx := f.ctx(); ; {
		b, err := s.open(ctx, env)
		if _, again := errors.AsType[*agent.UnreachableError](err); again && sleep(ctx, 200*time.Millisecond) {
			env.Logger.Warn("opening again", "error", err)
			continue
		} else if err != nil {
			return nil, err
		}
		p, err := publish.New(b, env)
		if err != nil {
			return nil, err
		}
		a := &testAgent{p, b, sync.OnceFunc(p.Close)}
		f.Cleanup(a.close)
		return a, nil
	}
}

func (f *fixture) open(options ...kgo.Opt) *testAgent {
	f.Helper()
	a, err := f.tryOpen(&Settings{clientOptions: options, forgetInterval: 50 * time.Millisecond})
	testkit.NoError(f, err)
	return a
}

// newID returns the id of a new transaction in the given lane.
func newID(at time.Time, lane uint32) txnid.ID {
	for {
		var random [10]byte
		_, _ = rand.Read(random[:]) // never fails
		if id := txnid.New(uint64(at.UnixMilli()), random); laneOf(id) == lane%laneCount {
			return id
		}
	}
}

const (
	testCluster = "000102030405060708090a0b0c0d0e0f"
	testToken   = "00000001-0000000000000001-000000000000002a"
)

func newCall(id txnid.ID, messages ...string) *participant.Call {
	return &participant.Call{
		Phase: participant.PhaseDo, AfterCommit: true, Cluster: testCluster, Transaction: id.String(), Branch: 1, Token: testToken, Shards: 1,
		Operations: []json.RawMessage{json.RawMessage(`{"messages":[` + strings.Join(messages, ",") + `]}`)},
	}
}

func message(topic, key string) string {
	return fmt.Sprintf(`{"topic":%q,"key":%q,"value":1}`, topic, key)
}

// pair returns a call that publishes one message to each partition of the fixture's topic.
func (f *fixture) pair(lane uint32) *participant.Call {
	return newCall(newID(time.Now(), lane), message(f.topic, "1"), message(f.topic, "17"))
}

func (a *testAgent) do(ctx context.Context, c *participant.Call) error {
	_, err := a.Do(ctx, c)
	return err
}

// deliver retries a call until it succeeds, as the coordinator does.
func (a *testAgent) deliver(ctx context.Context, c *participant.Call) error {
	for {
		err := a.do(ctx, c)
		if err == nil || !sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// deliverAll delivers the calls concurrently.
func (f *fixture) deliverAll(a *testAgent, calls ...*participant.Call) {
	ctx := f.ctx()
	var wg sync.WaitGroup
	for _, c := range calls {
		wg.Go(func() {
			if err := a.deliver(ctx, c); err != nil {
				f.Errorf("deliver %s: %v", c.Transaction, err)
			}
		})
	}
	wg.Wait()
}

func (f *fixture) read(topic string) []*kgo.Record {
	f.Helper()
	records, err := f.kafka.Read(f.ctx(), topic)
	testkit.NoError(f, err)
	return records
}

// audit checks that a read_committed consumer gets each of the calls' messages for the topic exactly once, and
// nothing else.
func (f *fixture) audit(topic string, calls ...*participant.Call) {
	f.Helper()
	var got, want []string
	for _, c := range calls {
		op, err := publish.Decode[destination](c)
		testkit.NoError(f, err)
		for _, m := range op.Messages {
			if m.To.Topic == topic {
				want = append(want, m.ID)
			}
		}
	}
	for _, r := range f.read(topic) {
		got = append(got, kafkatest.Header(r, publish.HeaderMessageID))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		i := 0
		for i < min(len(got), len(want)) && got[i] == want[i] {
			i++
		}
		f.Fatalf("got %d messages, want %d; the first difference:\ngot  %q\nwant %q", len(got), len(want), got[i:min(i+3, len(got))], want[i:min(i+3, len(want))])
	}
}

func wantError(t testing.TB, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got the error %v, want one with %q", err, part)
		}
	}
}
