package server

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/trace"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A batch has no RPC, because gRPC calls already share a connection.
var batchMethods = []method{
	{
		name:    "SubmitBatch",
		rule:    needs(access.Submit),
		verb:    http.MethodPost,
		pattern: "/v1/transactions:batch",
		work:    submission,
		batch:   true,
		page:    batchPage,
	},
}

// maxBatchLines limits the lines of a batch, including blank ones.
const maxBatchLines = 1000

// maxSkippedBytes is the size from which net/http closes the connection instead of skipping an unread body.
const maxSkippedBytes = 256 << 10

// A body that consists of probeLine tests whether lines reach the client while a response is open. It gets
// readyLine, and the response then stays open for probeHold, so a proxy that buffers delays the line by that much.
const (
	probeLine = `{"probe":true}` + "\n"
	readyLine = `{"ready":true}` + "\n"
	probeHold = 5 * time.Second
)

// batchPage serves a batch of submissions. Each line is rate limited, admitted, authorized and counted as if
// it were a request of its own.
func batchPage(s *Server, m *method) http.Handler {
	meter, lineMeter := s.meters.of("rest", m.name), s.meters.of("rest", "SubmitTransaction")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b := &batch{s: s, meter: lineMeter, began: time.Now(), ids: map[string]int{}, wake: make(chan struct{}, 1)}
		if err := b.serve(m, w, r); err != nil {
			p := problemOf(err)
			if r.ContentLength < 0 || r.ContentLength >= maxSkippedBytes {
				s.rejectUpload(w, r, &p)
			} else { // keep the connection for the client's retry
				s.writeError(w, r, &p)
			}
			meter.done(b.began, &p)
			return
		}
		meter.done(b.began, nil)
	})
}

// batch is the state of one batch request. The handler's goroutine reads all lines and then writes the
// responses. Each accepted line runs in a goroutine of its own in the meantime.
type batch struct {
	s     *Server
	meter *meter
	began time.Time

	keys     lineKeys
	attempts []string // the values of attemptHeader

	wait    time.Duration  // the request's timeout, which is the default for its lines
	trace   string         // likewise, its trace context
	ids     map[string]int // the line that submitted each id
	pending int            // lines whose response has not been written

	mu    sync.Mutex
	ready []lineResult  // responses that the handler has not taken yet
	wake  chan struct{} // signals that ready is not empty
}

// lineResult is the result of one line.
type lineResult struct {
	line      int
	response  any
	err       error
	forwarded string
	// leave ends the line's admission, and is nil if it was not admitted. It is called only once the
	// response is written, so that admission control also bounds the responses that a client has not read.
	leave func()
}

// serve returns an error only if it has neither run a line nor written a response.
func (b *batch) serve(m *method, w http.ResponseWriter, r *http.Request) error {
	req, leave, err := b.s.receive(m, r)
	if err != nil {
		return err
	}
	defer leave()
	if err := checkContent(r, rest.LinesContentType, "application/jsonl", "application/json"); err != nil {
		return err
	}
	body := bufio.NewReader(r.Body)
	if start, _ := body.Peek(len(probeLine) + 1); string(start) == probeLine { // a body that ends early is a bad line
		b.respondToProbe(r.Context(), w)
		return nil
	}
	b.wait, b.trace = req.wait, traceOf(r.Header)
	b.attempts = r.Header[attemptHeader]
	b.keys = lineKeys{r.Header[rest.IdempotencyHeader], map[string]int{}}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	readLines(body, &b.s.limits, func(n int, line []byte, err error) {
		b.pending++
		if err == nil {
			err = b.start(ctx, n, line)
		}
		if err != nil {
			b.finish(lineResult{line: n, err: err})
		}
	})
	if b.pending == 0 {
		return reason.New(reason.InvalidJSON, "send one submission on each line", "the body is empty")
	}
	b.s.meters.batchLines.Observe(float64(b.pending))
	b.respond(w, cancel)
	return nil
}

// readLines calls visit for each line that is not blank, with either its text or the reason why it cannot be
// read. The text is valid only during the call.
func readLines(body io.Reader, l *Limits, visit func(n int, line []byte, err error)) {
	in := bufio.NewReader(body)
	var line []byte
	for n := 1; ; n++ {
		if n > maxBatchLines {
			// Read all the rest, or a client that is still sending loses the responses to the lines that ran.
			if left, _ := io.Copy(io.Discard, in); left > 0 { // a read error ends the body
				visit(n, nil, reason.New(reason.RequestTooLarge, "send the remaining lines in another batch",
					"a batch has at most %d lines; this line and all later ones were ignored", maxBatchLines).Exceeds("lines", maxBatchLines))
			}
			return
		}
		size, err := 0, bufio.ErrBufferFull
		for line = line[:0]; errors.Is(err, bufio.ErrBufferFull); {
			var part []byte
			part, err = in.ReadSlice('\n')
			part = bytes.TrimSuffix(part, []byte{'\n'})
			size += len(part)
			if size <= l.MaxRequestBytes {
				line = append(line, part...)
			}
		}
		switch {
		case size > l.MaxRequestBytes:
			visit(n, nil, reason.New(reason.RequestTooLarge, "send less, or raise --max-request-bytes",
				"the line is larger than %d bytes", l.MaxRequestBytes).Exceeds("line", l.MaxRequestBytes))
		case err != nil && !errors.Is(err, io.EOF):
			visit(n, nil, reason.New(reason.InvalidJSON, "send the whole body, within "+l.ReadTimeout.String(), "the line cannot be read: %v", err))
		case len(bytes.TrimSpace(line)) > 0:
			visit(n, line, nil)
		}
		if err != nil {
			return
		}
	}
}

// start admits a line and submits it in the background. It returns an error if the line is rejected.
func (b *batch) start(ctx context.Context, n int, text []byte) error {
	s, c := b.s, callerOf(ctx)
	// A line gets its key even if there is no room for it. Otherwise an identical line could take that key, and then its retry.
	sub, wait, err := b.decode(n, text)
	if err != nil {
		return err
	}
	warnings, err := b.keys.assign(n, &sub)
	if err != nil {
		return err
	}
	if err := s.rates.take(c.Name, time.Now()); err != nil {
		return s.audit.rejection(c, err)
	}
	leave, err := s.admission.reserve(submission, arrival{identity: c.Name, bytes: int64(len(text))})
	if err != nil {
		return err
	}
	s.spawn(func() {
		result := lineResult{line: n, leave: leave}
		defer func() {
			if cause := recover(); cause != nil { // net/http would recover for a single request
				result.err = reason.New(reason.Internal, "see the coordinator's log", "panic: %v", cause)
			}
			b.finish(result)
		}()
		ctx, cancel := s.limits.deadline(ctx, wait)
		defer cancel()
		ctx, forwarding := wire.WithForwarding(ctx)
		result.response, result.err = s.responses.build(ctx, false, func() (any, error) {
			out, err := s.submit(ctx, &sub, warnings)
			if err != nil {
				return nil, err
			}
			return submittedJSON(&out), nil
		})
		result.forwarded = forwarding.To()
	})
	return nil
}

// decode validates a line, and returns its submission and how long it may wait for its response.
func (b *batch) decode(n int, text []byte) (sub wire.Submission, wait time.Duration, err error) {
	l := &b.s.limits
	var line rest.BatchLine
	if err := decodeRequest(text, &line); err != nil {
		return sub, 0, err
	}
	if wait, err = within(line.RequestTimeout, "request_timeout", l.MinTimeout, l.MaxTimeout); err != nil {
		return sub, 0, err
	}
	if wait == 0 {
		wait = b.wait
	}
	parent := b.trace
	if line.TraceParent != "" {
		parent = trace.Of([]string{line.TraceParent}, []string{line.TraceState})
	}
	if sub, err = l.submission(&line.SubmitBody, parent); err != nil || sub.ID == "" {
		return sub, wait, err
	}
	// Lines run concurrently, so a second line with other work could otherwise take the id from the first.
	if first, seen := b.ids[sub.ID]; seen {
		e := reason.New(reason.DuplicateLine, "send each transaction once in a batch", "line %d also has the id %s", first, sub.ID)
		e.Details = map[string]string{"line": strconv.Itoa(first)}
		return sub, 0, e
	}
	b.ids[sub.ID] = n
	return sub, wait, nil
}

// finish hands a result to the handler's goroutine.
func (b *batch) finish(result lineResult) {
	b.mu.Lock()
	b.ready = append(b.ready, result)
	b.mu.Unlock()
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// startResponse prepares w for a stream of lines.
func (b *batch) startResponse(w http.ResponseWriter) (*http.ResponseController, io.Writer) {
	h := w.Header()
	h["Content-Type"] = []string{rest.LinesContentType}
	h["X-Content-Type-Options"] = noSniff
	h["Cache-Control"] = noStore
	h["X-Accel-Buffering"] = []string{"no"} // otherwise nginx holds all lines back until the last is ready
	// Never send a Content-Length, from which clients conclude that a proxy has buffered the response.
	h["Transfer-Encoding"] = []string{"chunked"}
	return http.NewResponseController(w), &pacedWriter{w, b.s.limits.WriteTimeout}
}

func (b *batch) respondToProbe(ctx context.Context, w http.ResponseWriter) {
	control, to := b.startResponse(w)
	_, _ = io.WriteString(to, readyLine) // if the client is gone, ctx ends
	_ = control.Flush()
	select {
	case <-ctx.Done():
	case <-time.After(probeHold):
	}
}

// respond writes each response as soon as it is ready. If the client is gone, it calls cancel and discards
// the remaining responses. It returns when every line has finished.
func (b *batch) respond(w http.ResponseWriter, cancel func()) {
	control, to := b.startResponse(w)
	var failed error
	var out []byte
	var taken []lineResult
	for b.pending > 0 {
		if failed != nil {
			cancel()
		}
		<-b.wake
		// One log append decides many lines at once. Let their goroutines finish, to share a write.
		runtime.Gosched()
		b.mu.Lock()
		taken, b.ready = b.ready, taken[:0]
		b.mu.Unlock()
		for i := range taken {
			var free func()
			out, free = b.appendResponse(out, &taken[i])
			if len(out) >= chunkBytes || i == len(taken)-1 {
				if failed == nil {
					_, failed = to.Write(out)
				}
				out = out[:0]
				if cap(out) > 2*chunkBytes {
					out = nil
				}
			}
			free()
			if leave := taken[i].leave; leave != nil {
				leave()
			}
			taken[i] = lineResult{}
		}
		b.pending -= len(taken)
		if b.pending > 0 && failed == nil { // returning flushes the last write
			failed = control.Flush()
		}
	}
}

// appendResponse appends the response line for a result. free releases the memory that is reserved for it.
func (b *batch) appendResponse(out []byte, result *lineResult) (_ []byte, free func()) {
	s := b.s
	response := rest.BatchResponse{Line: result.line, Status: http.StatusOK, Forwarded: result.forwarded, Body: result.response}
	free = func() {}
	if large, ok := result.response.(*reservedResponse); ok {
		response.Body, free = large.response, large.free
	}
	if result.err == nil {
		b.meter.done(b.began, nil)
	} else {
		p := problemOf(result.err)
		p.allowForRepeat(http.MethodPost, b.attempts)
		b.meter.done(b.began, &p)
		free = s.responses.reserveDetail(&p)
		response.Status, response.Body = p.code.http, s.errorBody(&p, http.MethodPost, "/v1/transactions:batch")
	}
	data, err := rest.Encode(&response)
	if err != nil { // the missing line tells the client that the outcome is unknown
		s.log.Error("response cannot be encoded", "path", "/v1/transactions:batch", "error", err)
		return out, free
	}
	return append(append(out, data...), '\n'), free
}
