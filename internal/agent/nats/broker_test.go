//go:build integration

package nats

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/test/support/natstest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var (
	shared *natstest.Server

	refused     = publishtest.Refused
	unavailable = publishtest.Unavailable
)

const maxPayload = 100_000

//tiers:race
func TestMain(m *testing.M) {
	var err error
	if shared, err = natstest.New(fmt.Sprint("max_payload: ", maxPayload)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	shared.Close()
	if err := goleak.Find(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// stream is a stream that covers NAME.>.
type stream struct {
	*publishtest.Queue
	js     jetstream.JetStream
	config jetstream.StreamConfig
}

func newStream(t *testing.T, server *natstest.Server, config jetstream.StreamConfig, options ...nats.Option) *stream {
	t.Helper()
	if config.Name == "" {
		config.Name = "S" + rand.Text()[:8]
	}
	config.Subjects = []string{config.Name + ".>"}
	if config.Duplicates == 0 {
		config.Duplicates = time.Hour // longer than any test
	}
	s := &stream{js: server.Connect(t, options...), config: config}
	s.Queue = &publishtest.Queue{
		Address: server.Address, Settings: func(address string) agent.Opener { return dsn(address) },
		To: fmt.Sprintf(`"subject":"%s.paid"`, config.Name), Missing: `"subject":"missing.paid"`, Once: true,
		Stored: func(t testing.TB) (stored []publishtest.Stored) {
			for _, m := range s.messages(t) {
				stored = append(stored, publishtest.Stored{ID: m.Headers().Get(publish.HeaderMessageID), Value: string(m.Data())})
			}
			return stored
		},
	}
	s.apply(t)
	return s
}

// apply creates or updates the stream. A new cluster may need several attempts.
func (s *stream) apply(t *testing.T) {
	t.Helper()
	publishtest.Poller.Eventually(t, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := s.js.CreateOrUpdateStream(ctx, s.config)
		if e, ok := errors.AsType[*jetstream.APIError](err); ok && s.config.Replicas < 2 {
			t.Fatal(e)
		}
		return err
	})
}

func (s *stream) messages(t testing.TB) (messages []jetstream.Msg) {
	t.Helper()
	publishtest.Poller.Eventually(t, func() (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		messages, err = natstest.Messages(ctx, s.js, s.config.Name)
		return err
	})
	return messages
}

func (s *stream) agent(t *testing.T) *publishtest.Agent { return publishtest.Start(t, dsn(s.Address)) }

func (s *stream) message(fields string) *publishtest.Operation {
	return publishtest.NewOperation(`{` + s.To + `,` + fields + `}`)
}

func list(ops ...*publishtest.Operation) []*publishtest.Operation { return ops }

func TestPublisherConformance(t *testing.T) {
	t.Parallel()
	publishtest.Run(t, func(t *testing.T) *publishtest.Queue { return newStream(t, shared, jetstream.StreamConfig{}).Queue })
}

func TestMessagesSurviveServerKill(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t)
	publishtest.Crash(t, server.Kill, server.Restart, newStream(t, server, jetstream.StreamConfig{}).Queue)
}

func TestMessagesSurviveServerShutdown(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t)
	publishtest.Crash(t, server.Shutdown, server.Restart, newStream(t, server, jetstream.StreamConfig{}).Queue)
}

func TestPublishesToAReplicatedStream(t *testing.T) {
	t.Parallel()
	servers := natstest.StartCluster(t)
	t.Run("full stream", func(t *testing.T) { testFullStream(t, servers[0], 3) })
	t.Run("reads are complete", func(t *testing.T) { testReadsAreComplete(t, servers[0]) })
	t.Run("one id", func(t *testing.T) {
		ids := map[string]bool{}
		for _, server := range servers {
			ids[publishtest.Start(t, dsn(server.Address)).Broker] = true
		}
		if len(ids) != 1 || ids[""] {
			t.Errorf("the servers have the ids %v, want the same", ids)
		}
	})
	t.Run("leader killed", func(t *testing.T) { testLeaderKilled(t, servers) })
}

// The audits must see every acknowledged message, although their consumer may run on a replica that lags.
func testReadsAreComplete(t *testing.T, server *natstest.Server) {
	s := newStream(t, server, jetstream.StreamConfig{Replicas: 3})
	for want := 1; want <= 100; want++ {
		publishtest.Poller.Eventually(t, func() error {
			_, err := s.js.Publish(t.Context(), s.config.Name+".paid", nil, jetstream.WithMsgID(fmt.Sprint(want)))
			return err
		})
		if got := len(s.messages(t)); got != want {
			t.Fatalf("read %d of %d messages", got, want)
		}
	}
}

func testLeaderKilled(t *testing.T, servers []*natstest.Server) {
	s := newStream(t, servers[0], jetstream.StreamConfig{Replicas: 3})
	var leader int
	publishtest.Poller.Eventually(t, func() error {
		info, err := s.js.Stream(t.Context(), s.config.Name)
		if err == nil {
			_, err = fmt.Sscanf(info.CachedInfo().Cluster.Leader, "n%d", &leader)
		}
		return err
	})
	a := publishtest.Start(t, dsn(servers[leader].Address)) // it discovers the others
	lists := make([][]*publishtest.Operation, 4)
	kill := sync.OnceFunc(servers[leader].Kill)
	var running sync.WaitGroup
	for i := range lists {
		running.Go(func() {
			for n := range 20 {
				op := s.Operation(3)
				lists[i] = append(lists[i], op)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				if err := a.Check(ctx, op); publishtest.IsRefusal(err) {
					t.Errorf("refused during the failover: %v", err)
				}
				cancel()
				if a.Deliver(t, op); n == 10 {
					kill()
				}
			}
		})
	}
	running.Wait()
	s.js = servers[(leader+1)%len(servers)].Connect(t)
	s.Audit(t, lists...)
}

func TestConsumersReceiveValuesAndHeadersUnchanged(t *testing.T) {
	t.Parallel()
	s := newStream(t, shared, jetstream.StreamConfig{})
	op := s.message(`"value":{"n": 1.10},"headers":{"type":"Zahlung ✓","Type":"a: b","empty":"","Status":"paid"}`)
	op.Messages = append(op.Messages, `{"subject":"`+s.config.Name+`.größe","value_base64":"AP8="}`, `{`+s.To+`,"value_base64":""}`)
	testkit.NoError(t, s.agent(t).Attempt(t.Context(), op))
	got := s.messages(t)
	header := nats.Header{
		"type": {"Zahlung ✓"}, "Type": {"a: b"}, "empty": {""}, "Status": {"paid"},
		"Assent-Message-Id": {op.ID(0)}, "Nats-Msg-Id": {op.ID(0)}, "Assent-Token": {publishtest.Token},
	}
	if len(got) != 3 {
		t.Fatalf("got %d messages", len(got))
	}
	if !reflect.DeepEqual(got[0].Headers(), header) {
		t.Errorf("got headers %v, want %v", got[0].Headers(), header)
	}
	values := []string{string(got[0].Data()), got[1].Subject(), string(got[1].Data()), string(got[2].Data())}
	if want := []string{`{"n": 1.10}`, s.config.Name + ".größe", "\x00\xff", ""}; !slices.Equal(values, want) {
		t.Errorf("got %q, want %q", values, want)
	}
}

func TestUnpublishableMessagesAreRefused(t *testing.T) {
	t.Parallel()
	s := newStream(t, shared, jetstream.StreamConfig{})
	small := newStream(t, shared, jetstream.StreamConfig{MaxMsgSize: 1000})
	silent := newStream(t, shared, jetstream.StreamConfig{NoAck: true})
	inMemory := newStream(t, shared, jetstream.StreamConfig{Storage: jetstream.MemoryStorage})
	sealed := newStream(t, shared, jetstream.StreamConfig{})
	sealed.config.Sealed = true
	sealed.apply(t)
	plain, err := s.js.Conn().SubscribeSync("plain")
	testkit.NoError(t, errors.Join(err, s.js.Conn().Flush()))
	a := s.agent(t)
	to := func(subject string) *publishtest.Operation {
		return publishtest.NewOperation(`{"subject":"` + subject + `","value":0}`)
	}
	for _, c := range []struct {
		op         *publishtest.Operation
		cause, why string
	}{
		{to("plain"), "no_destination", `no stream covers the subject "plain"`},
		{to(s.config.Name), "no_destination", "no stream covers"},
		{silent.Operation(1), "no_destination", "no_ack"},
		{sealed.Operation(1), "no_destination", "sealed"},
		{inMemory.Operation(1), "no_destination", "file storage"},
		{small.message(`"value":"` + strings.Repeat("x", 900) + `"`), "too_large", "accepts at most 1000"},
		{s.message(`"value":"` + strings.Repeat("x", maxPayload-50) + `"`), "too_large", "max_payload is 100000"},
		{to(""), "invalid_payload", "subject is missing"},
		{to(s.config.Name + ".*"), "invalid_payload", "wildcard"},
		{to(s.config.Name + ".a b"), "invalid_payload", "whitespace"},
		{to(s.config.Name + "."), "invalid_payload", "empty token"},
		{to(s.config.Name + "." + strings.Repeat("x", maxSubjectBytes)), "invalid_payload", "at most 2048"},
		{to("$JS.API.STREAM.INFO." + s.config.Name), "invalid_payload", "reserved"},
		{s.message(`"value":0,"headers":{"Nats-Rollup":"all"}`), "invalid_payload", "reserved"},
		{s.message(`"value":0,"headers":{"Forwarded-Nats-Msg-Id":"17"}`), "invalid_payload", "duplicates"},
		{s.message(`"value":0,"headers":{"Comment":"was Nats-Msg-Id 17"}`), "invalid_payload", "duplicates"},
		{s.message(`"value":0,"headers":{"a":1}`), "invalid_payload", "only text"},
		{s.message(`"value":0,"headers":{"a":null}`), "invalid_payload", "only text"},
		{s.message(`"value":0,"headers_base64":{"a":"AP8="}`), "invalid_payload", "only text"},
		{s.message(`"value":0,"headers":{"a":"x\r\nAssent-Token: 9"}`), "invalid_payload", "control character"},
		{s.message(`"value":0,"headers":{"a:b":"c"}`), "invalid_payload", "HTTP header"},
		{s.message(`"value":0,"headers":{"":"c"}`), "invalid_payload", "HTTP header"},
		{s.message(`"value":0,"headers":{"a/b":"c"}`), "invalid_payload", "HTTP header"},
		{s.message(`"value":0,"headers":{"a":"b "}`), "invalid_payload", "whitespace"},
		{s.message(`"value_base64":"","headers":{"Status":"404"}`), "invalid_payload", "reserved in an empty message"},
	} {
		if err := errors.Join(refused(a.Check(t.Context(), c.op), c.cause, c.why), refused(a.Attempt(t.Context(), c.op), c.cause, c.why)); err != nil {
			t.Errorf("%.80s: %v", c.op.Messages[0], err)
		}
	}
	for _, stream := range []*stream{s, small, silent} {
		stream.Audit(t)
	}
	if n, _, err := plain.Pending(); n != 0 || err != nil {
		t.Errorf("a plain subscriber received %d refused messages (%v)", n, err)
	}
}

// The largest message that validation accepts is the largest that the stream stores.
func TestSizeLimitIsExact(t *testing.T) {
	t.Parallel()
	s := newStream(t, shared, jetstream.StreamConfig{MaxMsgSize: 300})
	a := s.agent(t)
	sized := func(n int) *publishtest.Operation { return s.message(`"value":"` + strings.Repeat("x", n) + `"`) }
	n := 0
	for a.Check(t.Context(), sized(n+1)) == nil {
		n++
	}
	testkit.NoError(t, a.Attempt(t.Context(), sized(n)))
	m := s.messages(t)[0]
	m.Headers().Set(jetstream.MsgIDHeader, strings.Repeat("x", len(m.Headers().Get(jetstream.MsgIDHeader)))) // not a duplicate
	_, err := s.js.PublishMsg(t.Context(), &nats.Msg{Subject: m.Subject(), Header: m.Headers(), Data: append(m.Data(), 'x')})
	if e, ok := errors.AsType[*jetstream.APIError](err); !ok || e.ErrorCode != jetstream.JSErrCodeStreamMessageExceedsMaximum {
		t.Errorf("one more byte: got %v, want it to be too large", err)
	}
}

func TestAnUnusableStreamIsListedUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	s := newStream(t, shared, jetstream.StreamConfig{Storage: jetstream.MemoryStorage})
	small := newStream(t, shared, jetstream.StreamConfig{MaxMsgSize: 10})
	a := s.agent(t)
	listed := func() map[string]string { return problem.Of(a.ActionResource).UnusableStreams }

	// A sender's mistake says nothing against a stream.
	testkit.NoError(t, refused(a.Check(t.Context(), small.Operation(1)), "too_large"))
	testkit.NoError(t, refused(a.Check(t.Context(), publishtest.NewOperation(`{`+s.Missing+`,"value":1}`)), "no stream covers"))
	if got := listed(); len(got) != 0 {
		t.Errorf("before the stream has refused a message: %v", got)
	}
	testkit.NoError(t, refused(a.Check(t.Context(), s.Operation(1)), "memory"))
	if got := listed(); len(got) != 1 || !strings.Contains(got[s.config.Name], "file storage") {
		t.Errorf("after the refusal: %v", got)
	}
	testkit.NoError(t, s.js.DeleteStream(t.Context(), s.config.Name))
	s.config.Storage = jetstream.FileStorage
	s.apply(t)
	testkit.Await(t, "the stream is no longer listed", func() bool { return len(listed()) == 0 })
}

func TestStreamChangesAfterValidationCauseRefusals(t *testing.T) {
	t.Parallel()
	s := newStream(t, shared, jetstream.StreamConfig{})
	a, op := s.agent(t), s.Operation(2)
	testkit.NoError(t, a.Check(t.Context(), op))

	testkit.NoError(t, s.js.DeleteStream(t.Context(), s.config.Name))
	testkit.NoError(t, refused(a.Attempt(t.Context(), op), "no stream covers"))
	testkit.NoError(t, refused(a.Check(t.Context(), op), "no stream covers"))
	s.apply(t)
	testkit.NoError(t, a.Check(t.Context(), op)) // a refusal is not cached

	s.config.MaxMsgSize = 10
	s.apply(t)
	testkit.NoError(t, refused(a.Attempt(t.Context(), op), "too_large"))
	s.config.MaxMsgSize = 1000
	s.apply(t)
	testkit.NoError(t, a.Attempt(t.Context(), op))
	s.Audit(t, list(op))

	testkit.NoError(t, s.js.DeleteStream(t.Context(), s.config.Name))
	publishtest.Poller.Eventually(t, func() error { return refused(a.Check(t.Context(), op), "no stream covers") }) // the cache expires
}

func TestFullStreamDelaysDelivery(t *testing.T) {
	t.Parallel()
	testFullStream(t, shared, 1)
}

// The retry of a rejected message must not count as a duplicate, and the next message must not overtake the
// rejected one.
func testFullStream(t *testing.T, server *natstest.Server, replicas int) {
	s := newStream(t, server, jetstream.StreamConfig{Replicas: replicas, MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew, DiscardNewPerSubject: true})
	a, op := s.agent(t), s.Operation(3)
	op.Messages[2] = `{"subject":"` + s.config.Name + `.other","value":2}`
	for range 3 {
		publishtest.Poller.Eventually(t, func() error { // a replicated stream may lack a leader at first
			return errors.Join(a.Check(t.Context(), op), unavailable(a.Attempt(t.Context(), op), "messages[1] (messages[0] is already stored)", "maximum messages per subject exceeded"))
		})
	}
	s.config.MaxMsgsPerSubject = 2
	s.apply(t)
	s.agent(t).Deliver(t, op)
	s.Audit(t, list(op))
}

// The stream stores nothing, but must still acknowledge the message and its repeat.
func TestInterestStreamWithoutConsumersAcknowledges(t *testing.T) {
	t.Parallel()
	s := newStream(t, shared, jetstream.StreamConfig{Retention: jetstream.InterestPolicy})
	a, op := s.agent(t), s.Operation(2)
	testkit.NoError(t, a.Attempt(t.Context(), op))
	testkit.NoError(t, a.Attempt(t.Context(), op))
}

func TestRepeatAfterDuplicateWindowHasTheSameID(t *testing.T) {
	t.Parallel()
	s := newStream(t, shared, jetstream.StreamConfig{Duplicates: 100 * time.Millisecond})
	a, op := s.agent(t), s.Operation(1)
	publishtest.Poller.Eventually(t, func() error {
		if a.Deliver(t, op); len(s.messages(t)) < 2 {
			return errors.New("no second copy")
		}
		return nil
	})
	s.Once = false
	s.Audit(t, list(op))
}

// The library does not reconnect after the server has closed the connection with a protocol error.
func TestAgentReconnectsAfterProtocolError(t *testing.T) {
	t.Parallel()
	s := newStream(t, natstest.Start(t, "max_control_line: 512"), jetstream.StreamConfig{})
	a, op := s.agent(t), s.Operation(1)
	long := publishtest.NewOperation(`{"subject":"` + s.config.Name + "." + strings.Repeat("x", 600) + `","value":0}`)
	testkit.NoError(t, unavailable(a.Attempt(t.Context(), long)))
	a.Deliver(t, op)
	s.Audit(t, list(op))
}

// A plain subscriber may reply to messages and to lookups. The stream syncs each message, so it usually replies last.
func TestRepliesOfSubscribersAreIgnored(t *testing.T) {
	t.Parallel()
	s := newStream(t, natstest.Start(t), jetstream.StreamConfig{}, nats.NoEcho())
	conn := s.js.Conn()
	subscription, err := conn.Subscribe(">", func(m *nats.Msg) {
		for _, reply := range []string{"+ACK", "", "{}", `{"error":{"code":500}}`, `{"stream":"other","seq":1}`} {
			_ = m.Respond([]byte(reply)) // fails if m is itself a reply
		}
	})
	testkit.NoError(t, errors.Join(err, conn.Flush()))
	a, op := s.agent(t), s.Operation(50)
	testkit.NoError(t, a.Check(t.Context(), op))
	testkit.NoError(t, a.Attempt(t.Context(), op))

	// Now only the subscriber replies, which must not count as stored.
	s.config.Subjects = []string{"moved"}
	s.apply(t)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if a.Attempt(ctx, s.Operation(1)) == nil {
		t.Error("a message without a stream was reported as stored")
	}
	testkit.NoError(t, subscription.Unsubscribe())
	s.Audit(t, list(op))
}

func TestReplacedBrokerIsDetected(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t)
	s := newStream(t, server, jetstream.StreamConfig{})
	publishtest.Replaced(t, s.Queue, func() {
		name, err := s.js.StreamNameBySubject(t.Context(), idSubject)
		testkit.NoError(t, err)
		testkit.NoError(t, s.js.DeleteStream(t.Context(), name))
		server.Shutdown()
		testkit.NoError(t, server.Restart())
	})
}
