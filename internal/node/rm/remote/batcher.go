package remote

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/backoff"
	"github.com/assent-tx/assent/internal/protocol/batch"
)

// This file decides which calls share a request. Batching is only an optimization: every call can go to its own
// URL, and does so whenever there is a doubt.
//
//	                 calls overlap             the probe's response arrives in time
//	single calls ──────────────────► probe ─────────────────────────────────────────► batches
//	      ▲                            │ otherwise                                       │ a batch fails
//	      └──────────── pause ◄────────┴─────────────────────────────────────────────────┘
//
// What a failed batch means for its calls depends on the failure:
//
//   - The response is not a 200 of JSON lines, such as a 404 after a downgrade. The calls are sent again at once, one by one.
//   - A line is missing, oversized, truncated or malformed. Only that line's call fails, with an unknown outcome.
//   - A line has an unknown id, or repeats an id. The line is ignored, and all calls keep their responses.
//   - The connection breaks, or the calls time out before any line arrives. Each call whose line has not arrived fails.

const (
	// maxBatchedCallBytes bounds the body and headers of a call in a batch. Larger calls gain nothing from
	// sharing a request. Escaping at most doubles the headers, so the line stays within its limit.
	maxBatchedCallBytes = batch.MaxCallLineBytes/2 - lineOverhead
	lineOverhead        = 128 // of a line without its headers, path and body

	// The pause before the next probe doubles with each failure, until batches have worked for maxPause.
	minPause = time.Second
	maxPause = 5 * time.Minute

	batchLogInterval = time.Minute
)

// BatchStats holds counters of a Transport's batches.
type BatchStats struct {
	Batches  uint64 // requests sent
	Calls    uint64 // calls in them
	Failures uint64 // batches and probes that failed
}

// BatchStats returns the counters' current values.
func (t *Transport) BatchStats() BatchStats {
	return BatchStats{t.stats.batches.Load(), t.stats.calls.Load(), t.stats.failures.Load()}
}

// batchPath returns target relative to the service's batch URL, or false if the call must be sent on its own.
func batchPath(c *rm.Call, e *rm.Endpoint, target string, req *outgoing) (path string, ok bool) {
	switch {
	case e.BatchURL == "", c.Phase == rm.List, c.Verify != nil, c.Repair != nil:
		return "", false
	case c.Failures > 0 || c.Timeouts > 0: // whatever went wrong, a retry neither repeats it nor spreads it to others
		return "", false
	case c.Phase == rm.Execute || c.Executed > 0: // a load balancer finds the open branch by the Idempotency-Key
		return "", false
	case c.Phase.IsAction() && e.Actions[c.Action].Credential != "": // a secret belongs in a header, which proxies do not log
		return "", false
	}
	batchURL, _, _ := strings.Cut(e.BatchURL, "?")
	directory := batchURL[:strings.LastIndexByte(batchURL, '/')+1]
	path, ok = strings.CutPrefix(target, directory)
	return path, ok && !strings.HasSuffix(directory, "://") && printable(path) && !strings.ContainsAny(path, " #") &&
		lineBytes(path, req) <= maxBatchedCallBytes && !bytes.ContainsAny(req.body, "\r\n") && len(bytes.TrimSpace(req.body)) == len(req.body)
}

// lineBytes returns the size of a call's line, apart from lineOverhead and escaping.
func lineBytes(path string, req *outgoing) int {
	n := len(path) + len(req.body)
	for i, name := range req.names {
		n += len(name) + len(req.values[i]) + len(`"":"",`)
	}
	return n
}

// batcherKey includes the service because each service has its own signing key.
type batcherKey struct{ service, url string }

// batcher sends the calls for one instance of a service.
type batcher struct {
	batcherKey
	t *Transport

	mu       sync.Mutex
	inFlight int        // calls in roundTrip
	open     *callBatch // the batch that further calls may join, or nil
	usable   bool       // a probe has succeeded, and no batch has failed since
	probing  bool
	pause    time.Duration
	probeAt  time.Time // no probe starts earlier
	loggedAt time.Time
	logged   string
}

func (t *Transport) batcherFor(service, batchURL string) *batcher {
	key := batcherKey{service, batchURL}
	t.mu.RLock()
	b := t.batchers[key]
	t.mu.RUnlock()
	if b != nil {
		return b
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	b = t.batchers[key]
	if b == nil {
		if len(t.batchers) >= maxParsedURLs {
			clear(t.batchers) // instances come and go; those in use are probed again
		}
		b = &batcher{batcherKey: key, t: t}
		t.batchers[key] = b
	}
	return b
}

// roundTrip is Transport.roundTrip for a call that may travel in a batch.
func (b *batcher) roundTrip(a *queue.Attempt, path string, req *outgoing, buf *bytes.Buffer) (resp *response, cut, err error) {
	defer b.leave()
	in, m, first := b.join(a, path, req, buf)
	if first {
		// Calls come in bursts, one for each log append. The goroutines of the others are runnable already.
		runtime.Gosched()
		if b.close(in) == 1 {
			in = nil
		} else if !b.t.start(in.send) {
			in.finish(outcome{err: notSent(errPoolClosed)})
		}
	}
	if in == nil {
		return b.t.roundTrip(a, req, buf)
	}
	got := in.wait(m)
	if !got.alone {
		return got.resp, nil, got.err
	}
	resp, cut, err = b.t.roundTrip(a, req, buf)
	switch {
	case !got.delivered:
	case err == nil:
		resp.resent = true
	case neverConnected(err):
		err = fmt.Errorf("its batch failed, and then: %v", err) //nolint:errorlint // on purpose: see neverConnected
	}
	return resp, cut, err
}

// join adds a call to the open batch, or returns nil if it must go alone. first means that the caller has opened
// the batch, and must close and send it.
func (b *batcher) join(a *queue.Attempt, path string, req *outgoing, buf *bytes.Buffer) (in *callBatch, m *member, first bool) {
	size := lineOverhead + 2*lineBytes(path, req) - len(req.body)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight++
	if b.inFlight == 1 {
		return nil, nil, false
	}
	if !b.usable {
		if !b.probing && !time.Now().Before(b.probeAt) {
			b.probing = b.t.start(b.probe)
		}
		return nil, nil, false
	}
	m = &member{attempt: a, path: path, req: req, buf: buf, done: make(chan struct{})}
	if b.open != nil && b.open.add(m, size) {
		return b.open, m, false
	}
	b.open = &callBatch{batcher: b}
	b.open.add(m, size)
	return b.open, m, true
}

// close keeps further calls from joining a batch, and returns how many it has.
func (b *batcher) close(in *callBatch) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == in {
		b.open = nil
	}
	return len(in.members)
}

func (b *batcher) leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight--
}

// probe enables batches if the service serves them and nothing in between buffers its responses. A buffered vote
// would wait for the slowest call of its batch, which may in turn be waiting for that transaction's commit.
func (b *batcher) probe() {
	err := b.sendProbe()
	b.mu.Lock()
	b.probing, b.usable = false, err == nil
	if err != nil {
		b.extendPause()
	}
	b.mu.Unlock()
	if err != nil {
		b.t.stats.failures.Add(1)
		b.report(fmt.Errorf("probe: %w", err))
	}
}

func (b *batcher) sendProbe() error {
	u, err := b.t.parseURL(b.url)
	if err != nil {
		return errors.New("the batch URL is not valid")
	}
	req := b.t.newBatchRequest(b.service, u, []byte(batch.Probe))
	resp, err := b.t.pool.roundTrip(b.t.ctx, &probeAttempt{}, &req)
	if err == nil {
		defer resp.drop() // the disconnect ends the response
		if err = checkStream(resp); err != nil {
			return err
		}
		var line []byte
		line, err = bufio.NewReaderSize(resp.reader(), maxExcerptBytes).ReadSlice('\n')
		if err == nil && !isReady(line) || errors.Is(err, io.EOF) || errors.Is(err, bufio.ErrBufferFull) {
			return fmt.Errorf("the response is not the line %s", strings.TrimSpace(batch.Ready))
		}
	}
	if isTimeout(err) && !neverConnected(err) {
		return fmt.Errorf("no response within %v: the service or a proxy may be buffering it", batch.ProbeTimeout)
	}
	return err
}

// isReady reports whether a line is the response to a probe.
func isReady(line []byte) (ready bool) {
	members(line, func(name, value []byte) error {
		ready = ready || string(name) == "ready" && string(value) == "true"
		return nil
	})
	return ready
}

// probeAttempt is the attempt of a probe. Connecting and the response have batch.ProbeTimeout each.
type probeAttempt struct{}

func (*probeAttempt) Deadline() time.Time            { return time.Now().Add(batch.ProbeTimeout) }
func (p *probeAttempt) Take(d queue.Deadliner) error { return d.SetDeadline(p.Deadline()) }
func (*probeAttempt) Leave()                         {}

// checkStream returns an error unless resp begins the response to a batch.
func checkStream(resp *response) error {
	if resp.status == http.StatusOK && batch.IsContentType(resp.contentType) && resp.header.Get("Content-Encoding") == "" {
		return nil
	}
	if resp.status == http.StatusOK {
		return fmt.Errorf("the response is not uncompressed %s", batch.ContentType)
	}
	// Only the service's own explanation is quoted. A proxy's page may contain the request's headers.
	var body []byte
	if resp.status == http.StatusNotImplemented && strings.HasPrefix(resp.contentType, "application/json") {
		body, _ = io.ReadAll(io.LimitReader(resp.reader(), maxExcerptBytes)) // whatever has arrived will do
	}
	return fmt.Errorf("status %d%s", resp.status, excerpt(body))
}

// suspend makes calls go alone until the next successful probe.
func (b *batcher) suspend(why error) {
	b.t.stats.failures.Add(1)
	b.mu.Lock()
	wasUsable := b.usable
	b.usable = false
	if wasUsable { // concurrent batches fail together
		b.extendPause()
	}
	b.mu.Unlock()
	if wasUsable {
		b.report(why)
	}
}

// extendPause postpones the next probe. b.mu must be held.
func (b *batcher) extendPause() {
	now := time.Now()
	if now.Sub(b.probeAt) > maxPause {
		b.pause = 0
	}
	b.pause = backoff.Of(minPause, maxPause).Next(b.pause)
	b.probeAt = now.Add(b.pause)
}

// report logs why calls are sent on their own, unless that is what it logged last or it has logged recently.
func (b *batcher) report(why error) {
	text := rm.Printable(why.Error(), rm.MaxReasonBytes)
	b.mu.Lock()
	quiet := text == b.logged || time.Since(b.loggedAt) < batchLogInterval
	if !quiet {
		b.logged, b.loggedAt = text, time.Now()
	}
	b.mu.Unlock()
	if u, err := url.Parse(b.url); !quiet && err == nil && b.t.ctx.Err() == nil {
		b.t.pool.cfg.Logger.Warn("a service did not take a batch; its calls are sent one by one",
			"service", b.service, "host", u.Host, "error", text)
	}
}
