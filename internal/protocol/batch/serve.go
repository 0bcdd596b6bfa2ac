package batch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"path"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
)

// Server serves batches. It turns each line back into the request of a single call, and runs them concurrently.
type Server struct {
	Handler http.Handler           // receives the requests
	Serves  func(path string) bool // reports whether a line may address the URL path
	Logger  *slog.Logger           // for panics

	// Direct, which may be nil, is offered the valid lines first. It must not block, and returns those that it leaves to
	// Handler. It must respond once to each of the others.
	Direct func(ctx context.Context, lines []*Line) (rest []*Line)
}

// Line is a call that awaits its response.
type Line struct {
	Call
	url    *url.URL
	server *Server
	out    *stream
}

// Respond sends a response. body must be compact JSON.
func (l *Line) Respond(status int, body string) {
	var buf [96]byte
	line := strconv.AppendInt(append(buf[:0], `{"id":`...), int64(l.ID), 10)
	line = strconv.AppendInt(append(line, `,"status":`...), int64(status), 10)
	line = append(append(line, bodyMember...), body...)
	l.out.add(append(line, "}\n"...))
}

// Run sends the response that serve writes. Its context ends when the caller stops waiting.
func (l *Line) Run(ctx context.Context, serve func(context.Context, http.ResponseWriter)) {
	l.server.run(ctx, l.url, &l.Call, serve, func(w *recorder) {
		w.line = appendResponse(w.line[:0], l.ID, w.status, w.header, w.body)
		l.out.add(w.line)
	})
}

// Serve responds to the batch r, whose body has been read and authenticated. It returns when all of its calls have,
// or when ctx ends: a call may be waiting for something that r holds. The contexts of their requests derive from
// ctx, which should end with that of r.
func (s *Server) Serve(ctx context.Context, w http.ResponseWriter, r *http.Request, body []byte) {
	if bytes.Count(bytes.TrimSuffix(body, []byte("\n")), []byte("\n")) >= MaxCalls {
		http.Error(w, fmt.Sprintf("a batch has at most %d lines", MaxCalls), http.StatusRequestEntityTooLarge)
		return
	}
	requests, err := newRequests(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	out := &stream{ready: make(chan struct{}, 1)}
	seen := make(map[int]struct{})
	var lines []*Line
	for line := range bytes.Lines(body) {
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		c, err := parseCall(line)
		if _, repeated := seen[c.ID]; repeated && c.ID != 0 { // the response with this id belongs to the first line
			c.ID, err = 0, fmt.Errorf("id %d is used twice", c.ID)
		}
		seen[c.ID] = struct{}{}
		var u *url.URL
		if err == nil {
			u, err = requests.check(&c, s.Serves)
		}
		out.expect()
		if err != nil {
			out.add(appendRejection(nil, c.ID, err.Error()))
			continue
		}
		lines = append(lines, &Line{c, u, s, out})
	}
	if s.Direct != nil {
		lines = s.Direct(ctx, lines)
	}
	for _, l := range lines {
		go l.Run(ctx, s.asRequest(requests, l.url, &l.Call))
	}
	startStream(w)
	out.copyTo(ctx, w)
}

// asRequest returns a function that passes a call to the Handler.
func (s *Server) asRequest(requests *requests, u *url.URL, c *Call) func(context.Context, http.ResponseWriter) {
	return func(ctx context.Context, w http.ResponseWriter) { s.Handler.ServeHTTP(w, requests.build(ctx, u, c)) }
}

// run serves one call. It always passes a response to done, which must not keep it.
func (s *Server) run(ctx context.Context, u *url.URL, c *Call, serve func(context.Context, http.ResponseWriter), done func(*recorder)) {
	GrowStack()
	if c.Timeout > 0 { // stands in for the disconnect with which the coordinator abandons a single call
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Timeout)
		defer cancel()
	}
	w := recorders.Get().(*recorder)
	returned := false
	defer func() {
		if cause := recover(); cause != nil && cause != http.ErrAbortHandler { //nolint:errorlint // net/http compares it this way too
			s.Logger.Error("a call in a batch panicked", "path", u.Path, "panic", cause, "stack", string(debug.Stack()))
		}
		if !returned { // whatever it wrote may be incomplete
			done(&recorder{status: http.StatusInternalServerError, body: []byte(`{"error":"the handler panicked"}`)})
			return
		}
		w.WriteHeader(http.StatusOK)
		done(w)
		w.free()
	}()
	serve(ctx, w)
	returned = true
}

// Forward passes the batch r to the Handler once more, as Serve would pass one of its calls. It returns the status
// of the response, or 0 if ctx ends first. A probe uses it to find out whether calls can get through.
func (s *Server) Forward(ctx context.Context, r *http.Request) int {
	requests, err := newRequests(r)
	if err != nil {
		return http.StatusBadRequest
	}
	c := &Call{Body: []byte(Probe)}
	for name := range r.Header { // in any order: they end up in a map
		c.Names, c.Values = append(c.Names, name), append(c.Values, r.Header.Get(name))
	}
	status := make(chan int, 1)
	go s.run(ctx, requests.batch, c, s.asRequest(requests, requests.batch, c), func(w *recorder) { status <- w.status })
	select {
	case got := <-status:
		return got
	case <-ctx.Done():
		return 0
	}
}

// ReadAll is io.ReadAll for a body whose Content-Length is known, or else -1. It saves growing the buffer.
func ReadAll(body io.Reader, length int64) ([]byte, error) {
	buf := bytes.NewBuffer(make([]byte, 0, min(max(length, 0), MaxBytes)+bytes.MinRead))
	_, err := buf.ReadFrom(body)
	return buf.Bytes(), err
}

// IsProbe reports whether the body of a batch is a probe.
func IsProbe(body []byte) bool { return string(body) == Probe }

// ServeProbe responds to a probe. It returns an error, and writes nothing, if w cannot stream.
func ServeProbe(w http.ResponseWriter, r *http.Request) error {
	startStream(w)
	control := http.NewResponseController(w)
	if err := control.Flush(); errors.Is(err, http.ErrNotSupported) {
		return errors.New("responses cannot be streamed: a middleware's ResponseWriter has neither Flush nor Unwrap")
	}
	_, _ = io.WriteString(w, Ready) // a caller that disconnected will probe again
	_ = control.Flush()
	select {
	case <-r.Context().Done():
	case <-time.After(ProbeHold):
	}
	return nil
}

func startStream(w http.ResponseWriter) {
	w.Header().Set("Content-Type", ContentType)
	w.Header().Set("X-Accel-Buffering", "no") // for nginx
}

// requests builds the requests for the calls of one batch.
type requests struct {
	shared http.Request        // what they have in common
	batch  *url.URL            // as the caller sent it, before any middleware changed it
	urls   map[string]*url.URL // by Call.Path; only check uses it
}

var jsonType = []string{"application/json"}

func newRequests(r *http.Request) (*requests, error) {
	batch, err := url.ParseRequestURI(r.RequestURI)
	if err != nil {
		return nil, fmt.Errorf("the URL of the batch: %w", err)
	}
	header := make(http.Header, len(r.Header))
	for name, values := range r.Header { // in any order: the result is a map
		if !CallHeader(name) && name != "Content-Length" {
			header[name] = slices.Clip(values) // the calls share the slice, and may append to it
		}
	}
	header["Content-Type"] = jsonType
	return &requests{batch: batch, urls: make(map[string]*url.URL), shared: http.Request{
		Method: http.MethodPost, Proto: r.Proto, ProtoMajor: r.ProtoMajor, ProtoMinor: r.ProtoMinor,
		Header: header, Host: r.Host, RemoteAddr: r.RemoteAddr, TLS: r.TLS,
	}}, nil
}

// check validates a call as an HTTP server would, and returns its URL, which must not be modified.
func (b *requests) check(c *Call, serves func(string) bool) (*url.URL, error) {
	for _, texts := range [...][]string{c.Names, c.Values} {
		if slices.ContainsFunc(texts, func(text string) bool { return strings.ContainsFunc(text, unicode.IsControl) }) {
			return nil, errors.New("headers: a name or value has a control character")
		}
	}
	if u := b.urls[c.Path]; u != nil {
		return u, nil
	}
	directory, _ := path.Split(b.batch.EscapedPath())
	u, err := url.ParseRequestURI(directory + c.Path)
	if err != nil || path.Clean(u.Path) != u.Path || !serves(u.Path) {
		return nil, fmt.Errorf("path: %.128q is not served in a batch", c.Path)
	}
	b.urls[c.Path] = u
	return u, nil
}

// build returns the request that the call would have been on its own.
func (b *requests) build(ctx context.Context, u *url.URL, c *Call) *http.Request {
	r := b.shared.WithContext(ctx)
	own := *u
	r.URL, r.RequestURI = &own, u.RequestURI()
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(c.Body)), int64(len(c.Body))
	r.Header = make(http.Header, len(b.shared.Header)+len(c.Names))
	maps.Copy(r.Header, b.shared.Header)
	c.AddHeaders(r.Header)
	return r
}

// AddHeaders adds those of the call's headers that a line may have.
func (c *Call) AddHeaders(h http.Header) {
	for i, name := range c.Names {
		name = http.CanonicalHeaderKey(name)
		if CallHeader(name) {
			h[name] = c.Values[i : i+1 : i+1]
		}
	}
}

// recorder is the http.ResponseWriter of one call.
type recorder struct {
	status int // 0 until it is written
	header http.Header
	body   []byte // at most maxResponseBytes
	line   []byte // for encoding the response
}

var recorders = sync.Pool{New: func() any { return &recorder{header: http.Header{}} }}

func (w *recorder) Header() http.Header { return w.header }

func (w *recorder) WriteHeader(status int) {
	if w.status == 0 && status >= http.StatusOK {
		w.status = status
	}
}

func (w *recorder) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.body = append(w.body, p[:min(len(p), maxResponseBytes-len(w.body))]...)
	return len(p), nil
}

// Flush implements http.Flusher, on which some middleware relies. A response is sent only when it is complete.
func (w *recorder) Flush() { w.WriteHeader(http.StatusOK) }

func (w *recorder) free() {
	if cap(w.body) <= MaxCallLineBytes {
		clear(w.header)
		w.status, w.body = 0, w.body[:0]
		recorders.Put(w)
	}
}

// stream collects the response lines of a batch. Lines that are ready at the same moment share a write.
type stream struct {
	ready chan struct{} // capacity 1: signaled after lines has grown

	mu      sync.Mutex
	lines   []byte // not written yet
	missing int    // lines that are expected and have not been added
}

func (s *stream) expect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missing++
}

func (s *stream) add(line []byte) {
	s.mu.Lock()
	s.lines = append(s.lines, line...)
	s.missing--
	s.mu.Unlock()
	select {
	case s.ready <- struct{}{}:
	default:
	}
}

// copyTo writes the lines as they are added, until none is missing or ctx ends.
func (s *stream) copyTo(ctx context.Context, w http.ResponseWriter) {
	control := http.NewResponseController(w)
	var lines []byte
	for {
		s.mu.Lock()
		lines, s.lines = s.lines, lines[:0]
		complete := s.missing == 0
		s.mu.Unlock()
		if len(lines) > 0 {
			_, _ = w.Write(lines) // a caller that disconnected will retry
			if !complete {        // otherwise the server's own flush also ends the response
				_ = control.Flush()
			}
		}
		if complete {
			return
		}
		select {
		case <-s.ready:
			runtime.Gosched() // lets the calls that are runnable finish first
		case <-ctx.Done():
			return
		}
	}
}
