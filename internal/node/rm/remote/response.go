package remote

import (
	"bytes"
	"io"
	"net/http"
	"strconv"

	"golang.org/x/net/http/httpguts"

	"github.com/assent-tx/assent/internal/node/rm"
)

// response is an HTTP response. Its body must be read before release or drop.
type response struct {
	status      int
	header      http.Header // nil if no header is relevant
	contentType string      // may be empty if it does not affect how the body is read
	identity    string      // the value of rm.IdentityHeader
	checked     bool        // rm.FieldsHeader says so
	dropped     string      // the value of rm.DroppedFieldsHeader
	body        io.Reader   // nil if the complete body is in whole
	whole       []byte      // aliases the connection's buffer
	last        bool        // the connection cannot be reused
	resent      bool        // the request was already sent once, over a connection that broke

	conn *conn // nil for a line of a batch
	pool *pool
}

// readResponse reads the final (non-1xx) response up to its body. The common case takes a fast path,
// which saves a header map per call. net/http parses all other responses.
func (c *conn) readResponse() (*response, error) {
	buffered, _ := c.br.Peek(c.br.Buffered()) // cannot fail
	if body, contentType, ok := plainOK(buffered); ok {
		_, _ = c.br.Discard(len(buffered)) // cannot fail
		a := &response{status: http.StatusOK, whole: body, contentType: contentType}
		a.scanHeader(buffered)
		return a, nil
	}
	for {
		resp, err := http.ReadResponse(c.br, nil) //nolint:bodyclose // release or drop takes care of the connection
		if err != nil {
			return nil, err
		}
		if resp.StatusCode >= 200 || resp.StatusCode == http.StatusSwitchingProtocols { // c.left bounds the 1xx responses
			a := newResponse(resp.StatusCode, resp.Header)
			a.identity, a.body, a.last = resp.Header.Get(rm.IdentityHeader), resp.Body, resp.Close || resp.StatusCode < 200
			return a, nil
		}
	}
}

// newResponse returns a response without its body and identity.
func newResponse(status int, header http.Header) *response {
	return &response{
		status: status, header: header, contentType: header.Get("Content-Type"),
		checked: header.Get(rm.FieldsHeader) == rm.FieldsChecked, dropped: header.Get(rm.DroppedFieldsHeader),
	}
}

// readBody reads the body into buf, up to one byte more than the limit.
func (a *response) readBody(buf *bytes.Buffer) error {
	if a.body == nil {
		buf.Write(a.whole)
		return nil
	}
	_, err := buf.ReadFrom(io.LimitReader(a.body, rm.MaxResponseBytes+1))
	return err
}

var lineEnd = []byte("\r\n")

// plainOK returns the body if b is exactly one complete "200 OK" response with a single Content-Length
// and no header that affects how it is read or whether the connection is reused. To save an allocation,
// it returns the Content-Type only if it is not a common one.
func plainOK(b []byte) (body []byte, contentType string, ok bool) {
	b, ok = bytes.CutPrefix(b, []byte("HTTP/1.1 200 OK\r\n"))
	var length []byte
	for ok {
		var line []byte
		line, b, ok = bytes.Cut(b, lineEnd)
		if len(line) == 0 {
			break
		}
		name, value, found := bytes.Cut(line, []byte(": "))
		if !found || !httpguts.ValidHeaderFieldName(string(name)) || !printable(value) {
			return nil, "", false
		}
		switch {
		case is(name, "Content-Length") && length == nil:
			length = value
		case is(name, "Content-Type") && contentType == "" && !commonType(value):
			contentType = string(bytes.TrimSpace(value))
		case is(name, "Connection") && is(value, "keep-alive"):
		case is(name, "Content-Length"), is(name, "Connection"), is(name, "Transfer-Encoding"),
			is(name, "Content-Encoding"), is(name, "Retry-After"):
			return nil, "", false
		}
	}
	return b, contentType, ok && string(length) == strconv.Itoa(len(b))
}

// scanHeader copies Assent's own headers from a response that plainOK has accepted.
func (a *response) scanHeader(b []byte) {
	for {
		var line []byte
		line, b, _ = bytes.Cut(b, lineEnd)
		name, value, _ := bytes.Cut(line, []byte(":"))
		switch value = bytes.TrimSpace(value); {
		case len(line) == 0:
			return
		case is(name, rm.IdentityHeader) && a.identity == "":
			a.identity = string(value)
		case is(name, rm.FieldsHeader):
			a.checked = string(value) == rm.FieldsChecked
		case is(name, rm.DroppedFieldsHeader):
			a.dropped = string(value)
		}
	}
}

// commonType reports whether a Content-Type is JSON or plain text in UTF-8.
func commonType(value []byte) bool {
	mediaType, params, _ := bytes.Cut(value, []byte(";"))
	params = bytes.TrimSpace(params)
	return (is(mediaType, "application/json") || is(mediaType, "text/plain")) && (len(params) == 0 || is(params, "charset=utf-8"))
}

// is compares case-insensitively, as HTTP does.
func is(text []byte, word string) bool {
	return len(text) == len(word) && bytes.EqualFold(text, []byte(word))
}
