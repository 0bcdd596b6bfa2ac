package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	assent "github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// run is the state of a running benchmark.
type run struct {
	cfg   Config
	coord *coordinator
	dir   string // data directory
	http  *http.Client
	work  workload
	wait  string // "wait" field of submissions; empty means "decided"
	keyed bool   // each transaction has a new idempotency key

	client       *assent.Client // nil unless the measurement has Go clients
	unresponsive *participants  // participants for the background load; nil if there is none
}

// client is one of the concurrent submitters.
type client struct {
	buf  bytes.Buffer
	name string
	made int
}

// next returns a name that is unique across all clients.
func (c *client) next() string {
	c.made++
	return c.name + "-" + strconv.Itoa(c.made)
}

// coordinator is the set of nodes being measured.
type coordinator struct {
	nodes   *serveproc.Cluster // nil if the benchmark did not start the nodes
	urls    []string
	pids    []int                    // empty if the benchmark did not start the nodes
	shards  int                      // 0 if unknown
	leaders atomic.Pointer[[]string] // leader URLs by shard; nil for a single node
}

// at returns the URL to send a transaction to. That is the leader of its home shard, which a real client
// also uses once it has discovered it.
func (c *coordinator) at(id txnid.ID) string {
	if leaders := c.leaders.Load(); leaders != nil {
		return (*leaders)[id.Shard(uint32(c.shards))]
	}
	return c.urls[0]
}

// awaitStableLeaders waits until leadership has been stable for a few seconds. A new cluster rebalances its leaders,
// and that work must not count towards the transactions.
func (b *run) awaitStableLeaders(ctx context.Context) error {
	if len(b.coord.urls) < 2 {
		return nil
	}
	const quiet, limit = 3 * time.Second, time.Minute
	var last []string
	since, end := time.Now(), time.Now().Add(limit)
	for ctx.Err() == nil {
		if time.Now().After(end) {
			return fmt.Errorf("leadership is still moving after %v: the machine is too busy for a benchmark", limit)
		}
		if err := b.findLeaders(ctx); err != nil {
			return err
		}
		now := *b.coord.leaders.Load()
		if !slices.Equal(now, last) {
			last, since = now, time.Now()
		}
		if time.Since(since) >= quiet {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return ctx.Err()
}

// findLeaders polls the cluster until every shard has a leader, and records the leaders.
func (b *run) findLeaders(ctx context.Context) error {
	if len(b.coord.urls) < 2 {
		return nil
	}
	return eventually(ctx, func() error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, b.coord.urls[0]+"/v1/cluster", nil)
		if err != nil {
			return err
		}
		status, body, err := b.do(req, nil)
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("status %d: %s", status, body)
		}
		if err != nil {
			return fmt.Errorf("look up leaders: %w", err)
		}
		var view struct {
			Nodes     []struct{ ID, HTTP string }
			Placement []struct {
				Shard  int
				Leader string
			}
		}
		if err := json.Unmarshal(body, &view); err != nil {
			return err
		}
		leaders := make([]string, b.coord.shards)
		for _, p := range view.Placement {
			for _, n := range view.Nodes {
				if n.ID == p.Leader && p.Shard < len(leaders) {
					leaders[p.Shard] = n.HTTP
				}
			}
		}
		if shard := slices.Index(leaders, ""); shard >= 0 {
			return fmt.Errorf("shard %d has no leader", shard)
		}
		b.coord.leaders.Store(&leaders)
		return nil
	})
}

func newClient(concurrency int) *http.Client {
	return &http.Client{
		Transport: &http.Transport{MaxIdleConns: 4 * concurrency, MaxIdleConnsPerHost: 4 * concurrency, DisableCompression: true},
		Timeout:   60 * time.Second,
	}
}

func service(i int) string { return "bench-" + strconv.Itoa(i) }

// defaultLimits, as the number of calls in flight, registers a service without any limits of its own.
const defaultLimits = 0

// register registers a service that receives all of its calls at url.
func (b *run) register(ctx context.Context, name, url string, inFlight int) error {
	return b.putService(ctx, name, inFlight, "http", map[string]string{"prepare": url, "commit": url, "rollback": url})
}

func (b *run) putService(ctx context.Context, name string, inFlight int, kind string, endpoints any) error {
	spec := map[string]any{kind: endpoints}
	if inFlight != defaultLimits {
		spec["limits"] = map[string]any{"max_in_flight": inFlight, "prepare_timeout": "5m"}
	}
	body, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, b.coord.urls[0]+"/v1/services/"+name, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	status, answer, err := b.do(req, nil)
	if err != nil {
		return fmt.Errorf("register at %s: %w", b.coord.urls[0], err)
	}
	if status != http.StatusOK && status != http.StatusCreated {
		return fmt.Errorf("register at %s: status %d: %s", b.coord.urls[0], status, answer)
	}
	return nil
}

// background registers idle services, and opens transactions that wait for a lock that is never
// released. This measures the overhead that their mere presence causes.
func (b *run) background(ctx context.Context) error {
	if err := b.awaitStableLeaders(ctx); err != nil {
		return err
	}
	if b.cfg.Services == 0 && b.cfg.Open == 0 {
		return nil
	}
	silent, err := startParticipants(ctx, &b.cfg)
	if err != nil {
		return err
	}
	b.unresponsive = silent
	var next atomic.Int64
	_, err = b.inParallel(ctx, time.Hour, func(*client) error {
		n := int(next.Add(1))
		if n > b.cfg.Services {
			return ErrDone
		}
		return b.register(ctx, "idle-"+strconv.Itoa(n), silent.url+"/assent", 16)
	})
	if err != nil || b.cfg.Open == 0 {
		return err
	}
	if err := b.register(ctx, "held", silent.url+"/hold", 16); err != nil {
		return err
	}
	next.Store(0)
	_, err = b.inParallel(ctx, time.Hour, func(c *client) error {
		n := next.Add(1)
		if n > int64(b.cfg.Open) {
			return ErrDone
		}
		// The number of waiters per key is limited, so use a new key for every waitersPerKey transactions.
		// One of them acquires the lock and then waits for its participant.
		id := NewID()
		body := fmt.Sprintf(`{"id":"%v","wait":"none","timeout":"10m","operations":[{"service":"held","payload":1,"locks":[{"key":"k%d"}]}]}`,
			id, n/waitersPerKey)
		status, answer, err := b.submit(ctx, c, id, body)
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("open a transaction: status %d: %s", status, answer)
		}
		return err
	})
	return err
}

// waitersPerKey is below the coordinator's default limit on waiters for one key.
const waitersPerKey = 500

func (b *run) submit(ctx context.Context, c *client, id txnid.ID, body string) (int, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.coord.at(id)+"/v1/transactions", strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header["Content-Type"] = jsonType
	return b.do(req, &c.buf)
}

// do sends a request and reads the whole response into buf.
func (b *run) do(req *http.Request, buf *bytes.Buffer) (int, []byte, error) {
	if token := b.cfg.Security.Authorization; token != nil {
		req.Header["Authorization"] = token
	}
	resp, err := b.http.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable {
		seconds, err := strconv.Atoi(resp.Header.Get("Retry-After"))
		if err != nil || seconds < 1 {
			return 0, nil, fmt.Errorf("status %d with Retry-After %q", resp.StatusCode, resp.Header.Get("Retry-After"))
		}
		_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 1<<20)) // drain it, so the connection can be reused
		return 0, nil, &overloadedError{time.Duration(seconds) * time.Second}
	}
	if buf == nil {
		buf = new(bytes.Buffer)
	}
	buf.Reset()
	if _, err := buf.ReadFrom(io.LimitReader(resp.Body, 4<<20)); err != nil {
		return 0, nil, err
	}
	return resp.StatusCode, buf.Bytes(), nil
}

// sample holds the clients' measurements for one interval.
type sample struct {
	latencies []time.Duration // latency of each successful call
	rejected  int64
	elapsed   time.Duration
}

func (s sample) rate() float64 { return float64(len(s.latencies)) / s.elapsed.Seconds() }

// ErrDone is returned by a client that has finished its work.
var ErrDone = errors.New("this client has nothing more to do")

// errNotCounted means that a call ended as expected, but is not part of the sample.
var errNotCounted = errors.New("the call is not counted")

// overloadedError means that the coordinator rejected a request because of overload, with a Retry-After delay.
type overloadedError struct{ after time.Duration }

func (e *overloadedError) Error() string { return "rejected, retry after " + e.after.String() }

// asOverload converts the error with which the Go client gives up under overload, and returns others unchanged.
func asOverload(err error) error {
	rejection, rejected := errors.AsType[*assent.Error](err)
	if rejected && rejection.Reason == assent.ReasonOverloaded {
		return &overloadedError{time.Second}
	}
	return err
}

// inParallel calls work repeatedly from every client for the given duration. A client whose request is
// rejected because of overload backs off for the Retry-After delay, plus jitter.
func (b *run) inParallel(ctx context.Context, duration time.Duration, work func(*client) error) (sample, error) {
	samples := make([][]time.Duration, b.cfg.Concurrency)
	var refused atomic.Int64
	var failed atomic.Pointer[error]
	var wg sync.WaitGroup
	start := time.Now()
	for i := range b.cfg.Concurrency {
		wg.Go(func() {
			c := &client{name: strconv.FormatInt(start.UnixNano(), 36) + "-" + strconv.Itoa(i)}
			for ctx.Err() == nil && failed.Load() == nil && time.Since(start) < duration {
				began := time.Now()
				var overload *overloadedError
				switch err := asOverload(work(c)); {
				case err == nil:
					samples[i] = append(samples[i], time.Since(began))
				case errors.Is(err, errNotCounted):
				case errors.Is(err, ErrDone):
					return
				case errors.As(err, &overload):
					refused.Add(1)
					pause := overload.after + mathrand.N(overload.after/4)
					time.Sleep(min(pause, duration-time.Since(start)))
				default:
					failed.CompareAndSwap(nil, &err)
				}
			}
		})
	}
	wg.Wait()
	s := sample{rejected: refused.Load(), elapsed: time.Since(start)}
	for _, one := range samples {
		s.latencies = append(s.latencies, one...)
	}
	if err := failed.Load(); err != nil {
		return s, *err
	}
	return s, ctx.Err()
}

// transactions submits transactions for the given duration, and fails if one does not commit.
func (b *run) transactions(ctx context.Context, duration time.Duration) (sample, error) {
	if err := b.findLeaders(ctx); err != nil {
		return sample{}, err
	}
	return b.inParallel(ctx, duration, func(c *client) error {
		id, submission := b.nextSubmission()
		status, answer, err := b.submit(ctx, c, id, submission)
		if err == nil && (status != http.StatusOK || !bytes.Contains(answer, []byte(`"committ`))) {
			err = fmt.Errorf("status %d: %s", status, answer)
		}
		return err
	})
}
