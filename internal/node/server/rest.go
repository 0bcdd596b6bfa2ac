package server

import (
	"context"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// request is a REST request with the parts that have been read so far.
type request struct {
	*http.Request
	limits *Limits
	wait   time.Duration // timeout requested by the client; 0 means none
	query  url.Values
	body   []byte
}

// route serves a method over REST. It adds the common steps: admission, reading the body, the deadline,
// writing the response, and metrics.
func (s *Server) route(m *method) http.Handler {
	meter := s.meters.of("rest", m.name)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begin := time.Now()
		response, err := s.process(m, w, r)
		if err != nil {
			p := problemOf(err)
			p.abandoned = errors.Is(r.Context().Err(), context.Canceled)
			if p.err.Code == reason.RequestTooLarge {
				s.rejectUpload(w, r, &p)
			} else {
				s.writeError(w, r, &p)
			}
			meter.done(begin, &p)
			return
		}
		s.write(w, r, http.StatusOK, response)
		meter.done(begin, nil)
	})
}

func (s *Server) process(m *method, w http.ResponseWriter, r *http.Request) (any, error) {
	req, leave, err := s.receive(m, r)
	if err != nil {
		return nil, err
	}
	defer leave()
	if m.verb == http.MethodPost || m.verb == http.MethodPut {
		if req.body, err = s.readBody(w, r); err != nil {
			return nil, err
		}
	}
	p, err := m.params(r.PathValue)
	if err != nil {
		return nil, err
	}
	if m.work == submission {
		p.traceParent = traceOf(r.Header)
		p.idempotency = r.Header[rest.IdempotencyHeader]
	}
	// Leave the read deadline alone. net/http clears it at the end of the body, so it does not limit the wait.
	// If part of the body is missing, net/http tries to read that before it responds, and needs the deadline.
	ctx, cancel := s.limits.deadline(r.Context(), req.wait)
	defer cancel()
	ctx, forwarding := wire.WithForwarding(ctx)
	response, err := s.responses.build(ctx, m.reads(), func() (any, error) { return m.serve.rest(ctx, s, p, req) })
	if to := forwarding.To(); to != "" {
		w.Header()[rest.ForwardedHeader] = []string{to}
	}
	return response, err
}

// receive admits a request and parses everything but its body. The caller must call leave once the response
// is ready.
func (s *Server) receive(m *method, r *http.Request) (req *request, leave func(), err error) {
	if err := s.crossOrigin.Check(r); err != nil {
		return nil, nil, reason.New(reason.CrossOrigin, "call the API from a program, or from a page of the same origin",
			"cross-origin requests from web pages are not allowed")
	}
	size := r.ContentLength
	if size < 0 || size > int64(s.limits.MaxRequestBytes) {
		size = int64(s.limits.MaxRequestBytes)
	}
	leave, err = s.admit(m, arrival{header: r.Header.Values, identity: callerOf(r.Context()).Name, bytes: size, connections: 1})
	if err != nil {
		return nil, nil, err
	}
	req = &request{Request: r, limits: &s.limits}
	if req.wait, err = s.requestedTimeout(r); err == nil {
		req.query, err = readQuery(r.URL.RawQuery, m.query)
	}
	if err != nil {
		leave()
		return nil, nil, err
	}
	return req, leave, nil
}

// pageSize returns the page_size parameter, or 0 if it is absent.
func (r *request) pageSize() (int, error) {
	text := r.query.Get("page_size")
	if text == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, reason.InField(reason.New(reason.InvalidField, "1 to "+strconv.Itoa(r.limits.MaxPageSize),
			"%.40q is not a valid page size", text), "page_size")
	}
	return n, nil
}

// flag returns a boolean query parameter, or false if it is absent.
func (r *request) flag(name string) (bool, error) {
	text := r.query.Get(name)
	if text == "" {
		return false, nil
	}
	set, err := strconv.ParseBool(text)
	if err != nil {
		return false, reason.InField(reason.New(reason.InvalidField, "true or false", "%.40q is neither true nor false", text), name)
	}
	return set, nil
}

func (s *Server) requestedTimeout(r *http.Request) (time.Duration, error) {
	text := r.Header.Get(rest.TimeoutHeader)
	if text == "" {
		return 0, nil
	}
	d, err := rest.ParseDuration(text)
	if err != nil {
		return 0, reason.InField(err, rest.TimeoutHeader)
	}
	return within(d, rest.TimeoutHeader, s.limits.MinTimeout, s.limits.MaxTimeout)
}

// readQuery parses a query string. It rejects parameters that are not listed in takes, and repeated ones other
// than label.
func readQuery(raw string, takes []string) (url.Values, error) {
	if raw == "" {
		return nil, nil
	}
	values, err := url.ParseQuery(raw)
	if err != nil {
		return nil, reason.New(reason.InvalidField, "use name=value pairs, joined by '&'", "the query cannot be parsed: %v", err)
	}
	for name, v := range values {
		switch {
		case !slices.Contains(takes, name):
			hint := "this route takes no parameters"
			if len(takes) > 0 {
				hint = "use: " + strings.Join(takes, ", ")
			}
			return nil, reason.New(reason.UnknownField, hint, "unknown parameter %.60q", name).About(fieldName(name))
		case len(v) > 1 && name != "label":
			return nil, reason.New(reason.InvalidField, "specify it once", "parameter %q appears %d times", name, len(v)).About(name)
		}
	}
	return values, nil
}

func fieldName(name string) string { return name[:min(len(name), 60)] }

// checkContent rejects a body that is compressed, or is none of the media types. The first type is the preferred one.
func checkContent(r *http.Request, types ...string) error {
	if ct := r.Header.Get("Content-Type"); ct != "" {
		// Accept the form type because curl -d sends it for any body. The decoder rejects a body that is not
		// JSON, and the cross-origin check rejects a form from another site.
		if media, _, err := mime.ParseMediaType(ct); err != nil ||
			!slices.Contains(types, media) && media != "application/x-www-form-urlencoded" {
			return reason.New(reason.UnsupportedContent, "send the header Content-Type: "+types[0]+" (curl: --json, or -H)",
				"the body's Content-Type is %.80q", ct)
		}
	}
	if enc := r.Header.Get("Content-Encoding"); enc != "" && enc != "identity" {
		return reason.New(reason.UnsupportedContent, "send the body uncompressed", "the body's Content-Encoding is %.80q", enc)
	}
	return nil
}

func (s *Server) readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if r.ContentLength == 0 {
		return nil, nil
	}
	if err := checkContent(r, "application/json"); err != nil {
		return nil, err
	}
	limit := s.limits.MaxRequestBytes
	tooLarge := func() error {
		return reason.New(reason.RequestTooLarge, "send less, or raise --max-request-bytes",
			"the body is larger than %d bytes", limit).Exceeds("body", limit)
	}
	var body []byte
	var err error
	over := r.ContentLength > int64(limit)
	switch {
	case over:
	case r.ContentLength > 0:
		body = make([]byte, r.ContentLength)
		_, err = io.ReadFull(r.Body, body)
	default:
		body, err = io.ReadAll(io.LimitReader(r.Body, int64(limit)+1))
		over = len(body) > limit
	}
	switch {
	case over:
		return nil, tooLarge()
	case err != nil:
		return nil, reason.New(reason.InvalidJSON, "send the whole body, within "+s.limits.ReadTimeout.String(),
			"the body cannot be read: %v", err)
	}
	return body, nil
}

// Limits on draining the body of a rejected request.
const (
	maxDrainBytes = 16 << 20
	maxDrainTime  = 5 * time.Second
)

// rejectUpload sends an error without waiting for the body, which may be slow to arrive. A client that is
// still sending when the connection closes may never see the response, so the rest of the body is drained
// for a limited time.
func (s *Server) rejectUpload(w http.ResponseWriter, r *http.Request, p *problem) {
	w.Header().Set("Connection", "close") // otherwise net/http waits for the body first
	s.writeError(w, r, p)
	control := http.NewResponseController(w)
	if control.Flush() != nil || control.SetReadDeadline(time.Now().Add(maxDrainTime)) != nil {
		return // not supported by every ResponseWriter, or the client has disconnected
	}
	_, _ = io.CopyN(io.Discard, r.Body, maxDrainBytes)
}

// writeError writes an error response.
func (s *Server) writeError(w http.ResponseWriter, r *http.Request, p *problem) {
	p.allowForRepeat(r.Method, r.Header[attemptHeader])
	defer s.responses.reserveDetail(p)()
	if after := p.retryAfter(); after != "" {
		w.Header().Set("Retry-After", after)
	}
	s.write(w, r, p.code.http, s.errorBody(p, r.Method, r.URL.Path))
}

// errorBody returns the body of an error response, and logs the error if it is internal.
func (s *Server) errorBody(p *problem, verb, path string) *rest.Status {
	if p.err.Code == reason.Internal {
		s.log.Error("internal error", "method", verb, "path", path, "error", p.err.Message)
	}
	body, err := p.statusJSON()
	if err != nil {
		s.log.Error("response cannot be encoded", "path", path, "error", err)
		return &rest.Status{Code: int32(p.code.grpc), Message: p.err.Message}
	}
	return body
}

func (s *Server) write(w http.ResponseWriter, r *http.Request, code int, response any) {
	if large, ok := response.(*reservedResponse); ok {
		s.writeLarge(w, r, large)
		return
	}
	data, err := rest.Encode(response)
	if err != nil {
		s.log.Error("response cannot be encoded", "path", r.URL.Path, "error", err)
		code, data = http.StatusInternalServerError,
			[]byte(`{"code":13,"message":"the response cannot be encoded; see the coordinator's log","details":[]}`)
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(s.limits.WriteTimeout)) // not supported by every ResponseWriter
	writeJSONHeader(w, code, len(data)+1)
	_, _ = w.Write(append(data, '\n')) // fails only if the client has disconnected
}

// writeJSONHeader writes the headers of a JSON response.
func writeJSONHeader(w http.ResponseWriter, code, size int) {
	h := w.Header()
	h["Content-Type"] = jsonContentType
	h["X-Content-Type-Options"] = noSniff
	h["Cache-Control"] = noStore
	h["Content-Length"] = []string{strconv.Itoa(size)}
	w.WriteHeader(code)
}

var (
	jsonContentType = []string{"application/json"}
	noSniff         = []string{"nosniff"}
	noStore         = []string{"no-store"}
)
