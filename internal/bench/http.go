package bench

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// httpWorkload uses HTTP services that run in a separate process and respond immediately. Its floor is
// the bare calls and appends that a transaction needs.
type httpWorkload struct {
	cfg   Config
	path  string // URL path of the participants; see Participants
	parts *participants
	log   *floorLog

	repeated int // calls, as of the latest audit
}

func (w *httpWorkload) setUp(context.Context, string) ([]string, error) { return nil, nil }

func (w *httpWorkload) start(ctx context.Context, b *run) (err error) {
	if w.parts, err = startParticipants(ctx, &w.cfg); err != nil {
		return err
	}
	if w.log, err = openFloorLog(b.dir + "/floor"); err != nil {
		return err
	}
	register := b.register
	if w.cfg.Actions {
		register = b.registerAction
	} else if w.cfg.BatchURL {
		register = func(ctx context.Context, name, url string, inFlight int) error {
			urls := map[string]string{"prepare": url, "commit": url, "rollback": url, "batch": w.parts.url + batchPath}
			// A new cluster accepts the field once it has raised its log level.
			return eventually(ctx, func() error { return b.putService(ctx, name, inFlight, "http", urls) })
		}
	}
	for i := range max(w.cfg.Branches, w.cfg.Spread) { // each branch has its own service
		if err := register(ctx, service(i), w.parts.url+w.path+"?"+service(i), 1024); err != nil {
			return err
		}
	}
	return nil
}

func (w *httpWorkload) stop() {
	if w.parts != nil {
		w.parts.stop()
	}
	if w.log != nil {
		w.log.close()
	}
}

func (w *httpWorkload) cpuUs() (float64, error) { return cpuUs(w.parts.cmd.Process.Pid) }

func (w *httpWorkload) reset(ctx context.Context) error { return w.parts.reset(ctx) }

// operation uses a key that is unique to the transaction, so there is no contention.
func (w *httpWorkload) operation(dst *strings.Builder, _ int, id string) string {
	dst.WriteByte('"')
	for range w.cfg.Payload {
		dst.WriteByte('x')
	}
	dst.WriteByte('"')
	return "k/" + id
}

func (w *httpWorkload) floor(ctx context.Context, b *run, perTxn resourceUsage, duration time.Duration) (floor, error) {
	calls, err := w.bareCalls(ctx, b, duration*2/3)
	if err != nil {
		return floor{}, err
	}
	f := floor{callRate: calls.rate(), callLatencies: calls.latencies}
	if f.appendRate, f.appendLatency, err = w.log.appends(ctx, int(perTxn.bytes/max(perTxn.appends, 1e-9)), duration/3); err != nil {
		return floor{}, err
	}
	// Calls are CPU-bound and appends are disk-bound. At best they overlap, so the slower one sets the rate.
	f.txnRate = 1 / max(float64(w.shape().calls)/f.callRate, perTxn.appends/f.appendRate)
	return f, nil
}

func (w *httpWorkload) shape() shape { return shapeOf(w.cfg.Branches, w.cfg.Actions) }

// bareCall models one of a transaction's calls in the floor. Its header must not be modified.
type bareCall struct {
	body   string
	header http.Header
}

var jsonHeader = http.Header{"Content-Type": jsonType}

// calls returns the calls that the coordinator makes for one transaction.
func (w *httpWorkload) calls() []bareCall {
	if w.cfg.Actions {
		return sagaCalls(&w.cfg)
	}
	const call = `{"transaction":"01a20917-6642-7b1d-9424-f813609991db","cluster":"3f9a60d2c1b84e7f9a0c5d1e2b3f4a5b","branch":1,` +
		`"service":"bench-0","phase":"commit","attempt":1,"term":1,"token":"00000001-0000000000000001-0000000000000001","shard":0,"shards":1}`
	prepare := call[:len(call)-1] + `,"operations":[{"payload":"` + strings.Repeat("x", w.cfg.Payload) +
		`"}],"count":1,"digest":"` + strings.Repeat("0", 64) + `"}`
	return slices.Repeat([]bareCall{{prepare, jsonHeader}, {call, jsonHeader}}, w.cfg.Branches)
}

// bareCalls sends a transaction's submission and calls to a handler that only reads them and responds.
func (w *httpWorkload) bareCalls(ctx context.Context, b *run, duration time.Duration) (sample, error) {
	var n atomic.Uint64
	calls := w.calls()
	return b.inParallel(ctx, duration, func(c *client) error {
		var call bareCall
		if k := n.Add(1) % uint64(1+len(calls)); k == 0 {
			call = bareCall{b.submission(NewID()), jsonHeader}
		} else {
			call = calls[k-1]
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.parts.url+"/bare", strings.NewReader(call.body))
		if err != nil {
			return err
		}
		req.Header = call.header
		status, answer, err := b.do(req, &c.buf)
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("bare call: status %d: %s", status, answer)
		}
		return err
	})
}

// audit waits until every branch has ended, and each transaction has taken effect exactly once.
func (w *httpWorkload) audit(ctx context.Context, transactions int) error {
	return auditEventually(ctx, func() error {
		a, err := w.parts.audit(ctx)
		if err != nil {
			return err
		}
		w.repeated = a.Repeated
		return a.check(transactions * w.cfg.Branches)
	})
}

// repeatedCalls returns the number of repeated calls that the latest audit found. Only HTTP services count them.
func (b *run) repeatedCalls() int {
	if w, ok := b.work.(*httpWorkload); ok {
		return w.repeated
	}
	return 0
}

// errAudit means that a transaction did not take effect exactly once at every participant.
var errAudit = errors.New("audit")

// auditEventually is like eventually, but wraps a failure in errAudit.
func auditEventually(ctx context.Context, check func() error) error {
	if err := eventually(ctx, check); err != nil {
		return fmt.Errorf("%w: %w", errAudit, err)
	}
	return nil
}

// eventually retries check for up to 30 seconds until it succeeds, and otherwise returns its last error.
func eventually(ctx context.Context, check func() error) error {
	for deadline := time.Now().Add(30 * time.Second); ; {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return err
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		}
	}
}
