//go:build integration

package kafka

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var (
	rounds   = flag.Int("kafka.rounds", 1, "how often TestBrokerCrashLosesAndRepeatsNoMessage kills the broker; TestTwoAgentsFenceEachOtherAndPublishOnce grows with it")
	overflow = flag.Bool("kafka.overflow", false, "make the producer's epoch overflow in TestConsecutiveTransactionsKeepTheirSession")
)

// protocol is one of Kafka's two protocols for transactions.
type protocol struct {
	name    string
	options []kgo.Opt
	steps   []kmsg.Key // the requests of a transaction
}

// In the older protocol, all of a producer's transactions have the same epoch.
var oldProtocol = protocol{"v1", []kgo.Opt{kgo.MaxVersions(kversion.V3_9_0())}, []kmsg.Key{kmsg.AddPartitionsToTxn, kmsg.Produce, kmsg.EndTxn}}

func eachProtocol(t *testing.T, test func(*fixture, protocol)) {
	t.Parallel()
	for _, p := range []protocol{oldProtocol, {"current", nil, []kmsg.Key{kmsg.Produce, kmsg.EndTxn}}} {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			test(newFixture(t), p)
		})
	}
}

// openBehind opens an agent that reaches Kafka through a proxy, and publishes one operation in lane 0.
func (f *fixture) openBehind(p protocol) (*testAgent, *kafkatest.Proxy, *participant.Call) {
	proxy := f.kafka.Proxy(f)
	a := f.open(slices.Concat(p.options, []kgo.Opt{kgo.Dialer(proxy.Dial)})...)
	first := f.pair(0)
	f.deliverAll(a, first)
	return a, proxy, first
}

// dropping returns an interceptor that loses the first request with the given key. If delivered is true, only the
// response is lost. The interceptor then closes the returned channel. It passes all other requests to rest.
func dropping(key kmsg.Key, delivered bool, rest func(*kafkatest.Request)) (func(*kafkatest.Request), chan struct{}) {
	var fired atomic.Bool
	dropped := make(chan struct{})
	return func(r *kafkatest.Request) {
		if r.Key != key || !fired.CompareAndSwap(false, true) {
			rest(r)
			return
		}
		if delivered {
			r.Forward()
		}
		close(dropped)
		r.Cut()
	}, dropped
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestConnectionCutAtEveryStepPublishesOnce(t *testing.T) {
	eachProtocol(t, func(f *fixture, p protocol) {
		a, proxy, first := f.openBehind(p)
		calls := []*participant.Call{first}
		recovery := []kmsg.Key{kmsg.ApiVersions, kmsg.Metadata, kmsg.FindCoordinator, kmsg.InitProducerID, kmsg.Fetch}
		for _, key := range slices.Concat(p.steps, recovery) {
			for _, delivered := range []bool{false, true} {
				intercept, dropped := dropping(key, delivered, (*kafkatest.Request).Forward)
				if slices.Contains(recovery, key) { // these steps follow a commit with an unknown outcome
					intercept, _ = dropping(kmsg.EndTxn, true, intercept)
				}
				proxy.Intercept(intercept)
				c := f.pair(0)
				f.deliverAll(a, c)
				f.deliverAll(a, c)
				if calls = append(calls, c); !isClosed(dropped) {
					f.Errorf("no %s request was dropped", key.Name())
				}
			}
		}
		f.audit(f.topic, calls...)
		// Failures from which the lane has recovered must not add up to a long backoff.
		a.close()
		if l := a.broker.lanes[0]; l.failedOpens+l.fencings > 4 {
			f.Errorf("the next backoff counts %d failures", l.failedOpens+l.fencings)
		}
	})
}

func TestAgentCrashAtEveryStepPublishesOnce(t *testing.T) {
	eachProtocol(t, func(f *fixture, p protocol) {
		a, proxy, first := f.openBehind(p)
		calls := []*participant.Call{first}
		for _, key := range p.steps {
			for _, delivered := range []bool{false, true} {
				// From this step on, nothing that the agent sends reaches Kafka.
				var intercept func(*kafkatest.Request)
				var crashed chan struct{}
				intercept, crashed = dropping(key, delivered, func(r *kafkatest.Request) {
					if !isClosed(crashed) {
						r.Forward()
					}
				})
				proxy.Intercept(intercept)
				c := f.pair(0)
				result := make(chan error)
				go func() { result <- a.do(f.ctx(), c) }()
				<-crashed
				a.close()
				if <-result == nil {
					f.Fatalf("the call succeeded despite a crash at %s", key.Name())
				}

				// The lane's next call ends the open transaction, with all of its messages or none.
				a, proxy, first = f.openBehind(p)
				if calls = append(calls, first); key == kmsg.EndTxn && delivered {
					f.audit(f.topic, append(calls, c)...)
				} else {
					f.audit(f.topic, calls...)
				}
				f.deliverAll(a, c)
				calls = append(calls, c)
			}
		}
		f.audit(f.topic, calls...)
		all, err := f.kafka.ReadUncommitted(f.ctx(), f.topic)
		if testkit.NoError(f, err); len(all) <= 2*len(calls) {
			f.Error("no attempt was aborted after its messages were written")
		}
	})
}

// A commit request that the network has delayed must not commit a later transaction halfway.
func TestDelayedCommitDoesNotCommitALaterTransaction(t *testing.T) {
	eachProtocol(t, func(f *fixture, p protocol) {
		a, proxy, first := f.openBehind(p)
		// The size limit splits the third operation into several produce requests.
		small := f.createTopic("small", 1, map[string]string{"max.message.bytes": "512"})
		second := f.pair(0)
		third := newCall(newID(time.Now(), 0), slices.Repeat([]string{message(small, "k")}, 8)...)

		var held, armed atomic.Bool
		release, arrived := make(chan struct{}), make(chan struct{})
		proxy.Intercept(func(r *kafkatest.Request) {
			if r.Key == kmsg.EndTxn && held.CompareAndSwap(false, true) {
				r.Cut()
				select {
				case <-release:
				case <-f.Context().Done():
				}
				r.Forward()
				close(arrived)
				return
			}
			r.Forward()
			if r.Key == kmsg.Produce && armed.CompareAndSwap(true, false) {
				close(release)
				<-arrived
			}
		})
		f.deliverAll(a, second)
		armed.Store(true)
		f.deliverAll(a, third)
		if !isClosed(arrived) {
			f.Fatal("the delayed request was not delivered")
		}
		f.audit(f.topic, first, second)
		f.audit(small, third)
	})
}

// An agent that stalls before its commit is overtaken by another, which publishes the same operation.
func TestStalledAgentIsFenced(t *testing.T) {
	eachProtocol(t, func(f *fixture, p protocol) {
		a, proxy, first := f.openBehind(p)
		calls := []*participant.Call{first}
		b := f.open(p.options...)
		for _, key := range p.steps {
			reclaim, c := f.pair(0), f.pair(0)
			f.deliverAll(a, reclaim)
			var once sync.Once
			proxy.Intercept(func(r *kafkatest.Request) {
				if r.Key == key {
					once.Do(func() { f.deliverAll(b, c) })
				}
				r.Forward()
			})
			f.deliverAll(a, c)
			calls = append(calls, reclaim, c)
		}
		f.audit(f.topic, calls...)
		if testutil.ToFloat64(a.broker.metrics.fenced) == 0 {
			f.Error("the stalled agent was never fenced")
		}
	})
}

// load publishes from several workers until stop returns true. Each worker has its own key, and sends every
// call to all agents at once, as deposed leaders and retries would. It checks what consumers get.
func (f *fixture) load(agents []*testAgent, stop func(delivered int) bool) {
	const workers = 8
	var (
		mu    sync.Mutex
		calls []*participant.Call
		wg    sync.WaitGroup
	)
	for worker := range workers {
		wg.Go(func() {
			for i := 0; !f.Failed(); i++ {
				c := newCall(newID(time.Now(), rand.Uint32()),
					fmt.Sprintf(`{"topic":%q,"key":"%d","value":%d}`, f.topic, worker, 2*i),
					fmt.Sprintf(`{"topic":%q,"key":"%d","value":%d}`, f.topic, worker, 2*i+1))
				var copies sync.WaitGroup
				for _, a := range agents {
					copies.Go(func() { f.deliverAll(a, c) })
				}
				copies.Wait()
				mu.Lock()
				calls = append(calls, c)
				done := stop(len(calls))
				mu.Unlock()
				if done {
					return
				}
			}
		})
	}
	wg.Wait()
	f.audit(f.topic, calls...)
	next := map[string]int{}
	for _, r := range f.read(f.topic) {
		if want := strconv.Itoa(next[string(r.Key)]); string(r.Value) != want {
			f.Fatalf("key %s: got message %s, want %s", r.Key, r.Value, want)
		}
		next[string(r.Key)]++
	}
	f.Logf("%d operations", len(calls))
}

func TestStandbyDoesNotFence(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	everyLane := func() []*participant.Call { return []*participant.Call{f.pair(0), f.pair(1), f.pair(2), f.pair(3)} }
	before, after, last := everyLane(), everyLane(), everyLane()
	active := f.open()
	f.deliverAll(active, before...)
	standby := f.open()
	testkit.NoError(f, standby.Validate(f.ctx(), after[0]))
	f.deliverAll(active, after...)
	if n := testutil.ToFloat64(active.broker.metrics.fenced); n > 0 {
		t.Errorf("the active agent was fenced %v times", n)
	}
	all := slices.Concat(before, after, last)
	f.deliverAll(standby, all...)
	f.audit(f.topic, all...)
}

func TestTwoAgentsFenceEachOtherAndPublishOnce(t *testing.T) {
	eachProtocol(t, func(f *fixture, p protocol) {
		a, b := f.open(p.options...), f.open(p.options...)
		f.load([]*testAgent{a, b}, func(delivered int) bool { return delivered >= 40**rounds })
		if testutil.ToFloat64(a.broker.metrics.fenced) == 0 || testutil.ToFloat64(b.broker.metrics.fenced) == 0 {
			f.Error("the agents did not fence each other")
		}
	})
}

// A healthy lane keeps its session, although Kafka raises the epoch with every commit and assigns a new producer
// id when the epoch overflows.
func TestConsecutiveTransactionsKeepTheirSession(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	if *overflow {
		f.open().close() // waits until the broker is ready for transactions
		client, err := f.kafka.Client()
		testkit.NoError(f, err)
		defer client.Close()
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.TransactionTimeoutMillis = new(f.markerTopic()+"-0"), 1000
		for epoch := int16(0); epoch < math.MaxInt16-10; {
			resp, err := req.RequestWith(f.Context(), client)
			testkit.NoError(f, err)
			epoch = resp.ProducerEpoch
		}
	}
	a := f.open()
	calls := make([]*participant.Call, 20)
	for i := range calls {
		calls[i] = newCall(newID(time.Now(), 0), message(f.topic, "k"))
		f.deliverAll(a, calls[i])
	}
	f.audit(f.topic, calls...)
	if n := testutil.ToFloat64(a.broker.metrics.failed); n > 1 { // one step may time out on a loaded machine
		t.Errorf("%v Kafka transactions failed", n)
	}
}

// TestBrokerCrashLosesAndRepeatsNoMessage kills the broker under load, when each lane is at a different step. It is not parallel,
// because other tests share the broker.
func TestBrokerCrashLosesAndRepeatsNoMessage(t *testing.T) {
	if *cluster {
		t.Run("cluster", testReplicaCrash)
	}
	f := newFixture(t)
	proxy := f.kafka.Proxy(t)
	a := f.open(kgo.Dialer(proxy.Dial))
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
		poller.Await(f, "progress", func() bool { return delivered.Load() >= goal || f.Failed() })
	}
	for round := range *rounds {
		progress()
		key, forwarded := []kmsg.Key{kmsg.EndTxn, kmsg.Produce}[round%2], round%4 < 2
		var once sync.Once
		killed := make(chan struct{})
		proxy.Intercept(func(r *kafkatest.Request) {
			if r.Key != key || forwarded || isClosed(killed) {
				r.Forward()
			}
			if r.Key == key && !isClosed(killed) {
				r.Cut()
				once.Do(func() {
					f.kafka.Kill()
					close(killed)
				})
			}
		})
		<-killed
		ctx, cancel := context.WithTimeout(f.Context(), 5*time.Second)
		if err := a.Validate(ctx, newCall(newID(time.Now(), 0), message("missing", "k"))); !errors.Is(err, participant.ErrOverloaded) {
			t.Errorf("during an outage, validation returned %v", err)
		}
		cancel()
		testkit.NoError(f, f.kafka.Restart())
	}
	progress()
}

// A message that Kafka never acknowledges fails only after its call has timed out. It must still become a
// suspect, or each of its retries would stall the lane and fail its neighbors. An outage makes no suspects.
func TestUnacknowledgedMessageIsRetriedInIsolation(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lost     string // produce requests that contain this text get no response
		suspects int
	}{"message": {"the last key", 1}, "outage": {"", 0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			a, proxy, first := f.openBehind(oldProtocol)
			// The size limit splits an operation into several produce requests.
			small := f.createTopic("small", 1, map[string]string{"max.message.bytes": "512"})
			earlier := newCall(newID(time.Now(), 0), message(small, "k"))
			f.deliverAll(a, earlier)
			hanging := newCall(newID(time.Now(), 0), slices.Concat(
				slices.Repeat([]string{message(small, "the first key")}, 7), []string{message(small, "the last key")})...)
			ctx, timeOut := context.WithCancel(f.ctx())
			defer timeOut()
			var gaveUp atomic.Bool // the lane has abandoned the attempt, and starts a new session
			proxy.Intercept(func(r *kafkatest.Request) {
				if r.Key == kmsg.InitProducerID && ctx.Err() != nil {
					gaveUp.Store(true)
				}
				if r.Key == kmsg.Produce && !gaveUp.Load() && bytes.Contains(r.Frame, []byte(c.lost)) {
					timeOut()
					return
				}
				r.Forward()
			})
			if err := a.do(ctx, hanging); !errors.Is(err, context.Canceled) {
				t.Fatalf("got %v, want the call to be canceled", err)
			}
			neighbor := f.pair(0)
			f.deliverAll(a, neighbor)
			if n := a.broker.suspects.known.Len(); n != c.suspects {
				t.Errorf("got %d suspects, want %d", n, c.suspects)
			}
			proxy.Intercept((*kafkatest.Request).Forward)
			f.deliverAll(a, hanging)
			f.audit(f.topic, first, neighbor)
			f.audit(small, earlier, hanging)
		})
	}
}
