package rmhttp

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"

	"github.com/assent-tx/assent/internal/rm"
	"github.com/assent-tx/assent/internal/trace"
)

// outgoing is a call as HTTP has it. It is used again, since it is most of what a call would allocate.
type outgoing struct {
	http.Request
	values []string // of its header
	body   body
}

type body struct{ bytes.Reader }

func (*body) Close() error { return nil }

var requests = sync.Pool{New: func() any { return &outgoing{Request: http.Request{Header: http.Header{}}} }}

// newRequest builds the request without the parsing and copying of http.NewRequest: the URL is shared
// and never changed. Nothing may refer to it after free.
func newRequest(u *url.URL, c *rm.Call, encoded []byte) *outgoing {
	r := requests.Get().(*outgoing)
	r.body.Reset(encoded)
	r.Request = http.Request{
		Method: http.MethodPost, URL: u, Host: u.Host, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: r.Header, Body: &r.body, ContentLength: int64(len(encoded)),
	}
	key := idempotencyKey(c)
	parent, state := trace.Split(c.TraceParent)
	r.set("Content-Type", "application/json")
	r.set("User-Agent", "assent-coordinator")
	r.set("Accept-Encoding", "identity") // without it a participant may answer in any encoding
	r.set("Idempotency-Key", key)
	r.set("Traceparent", parent)
	r.set("Tracestate", state)
	if c.Phase.Acts() {
		r.describeAction(c, key[:strings.IndexByte(key, '/')])
	}
	return r
}

func idempotencyKey(c *rm.Call) string {
	key := append(c.Txn.Append(make([]byte, 0, 64)), '/')
	key = append(strconv.AppendUint(key, uint64(c.Branch), 10), '/')
	key = append(key, c.Phase.String()...)
	if c.Phase == rm.Execute { // a branch has several
		key = strconv.AppendUint(append(key, '/'), uint64(c.First), 10)
	}
	return string(key)
}

// set adds a header, unless its value is empty. The name must be canonical.
func (r *outgoing) set(name, value string) {
	if value != "" {
		r.values = append(r.values, value)
		n := len(r.values)
		r.Header[name] = r.values[n-1 : n : n]
	}
}

// rewind lets it be sent again.
func (r *outgoing) rewind() { _, _ = r.body.Seek(0, io.SeekStart) } // cannot fail

func (r *outgoing) free() {
	clear(r.Header)
	r.values = r.values[:0]
	r.body.Reset(nil)
	requests.Put(r)
}
