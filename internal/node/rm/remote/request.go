package remote

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/trace"
)

// outgoing is the HTTP request for a call. It is pooled, since it would be most of a call's allocations.
type outgoing struct {
	url           *url.URL // shared; never modified
	names, values []string // header lines; names are canonical
	body          []byte
	service       string
	get           bool // otherwise it is a POST
}

const userAgent = "assent-coordinator"

var requests = sync.Pool{New: func() any { return new(outgoing) }}

// newRequest builds the request for a call. It must not be used after free.
func newRequest(u *url.URL, c *rm.Call, body []byte) *outgoing {
	if c.Phase == rm.List {
		return newListRequest(u, c)
	}
	r := requests.Get().(*outgoing)
	r.url, r.body = u, body
	key := idempotencyKey(c)
	parent, state := trace.Split(c.TraceParent)
	r.add("Content-Type", "application/json")
	r.add("User-Agent", userAgent)
	r.add("Accept-Encoding", "identity") // otherwise a participant may respond in any encoding
	r.add("Idempotency-Key", key)
	r.add("Traceparent", parent)
	r.add("Tracestate", state)
	if c.Phase.IsAction() {
		r.describeAction(c, key[:strings.IndexByte(key, '/')])
	}
	return r
}

func idempotencyKey(c *rm.Call) string {
	key := append(c.Txn.Append(make([]byte, 0, 64)), '/')
	key = append(strconv.AppendUint(key, uint64(c.Branch), 10), '/')
	key = append(key, c.Phase.String()...)
	if c.Phase == rm.Execute { // a branch can have several
		key = strconv.AppendUint(append(key, '/'), uint64(c.First), 10)
	}
	return string(key)
}

// add adds a line to the header, unless its value is empty.
func (r *outgoing) add(name, value string) {
	if value != "" {
		r.names, r.values = append(r.names, name), append(r.values, value)
	}
}

// remove deletes all header lines with the given name.
func (r *outgoing) remove(name string) {
	for i := slices.Index(r.names, name); i >= 0; i = slices.Index(r.names, name) {
		r.names, r.values = slices.Delete(r.names, i, i+1), slices.Delete(r.values, i, i+1)
	}
}

// Set implements signature.Header.
func (r *outgoing) Set(name, value string) {
	r.remove(name)
	r.add(name, value)
}

// Values implements signature.Header. It returns only the first line, since signed headers have just one.
func (r *outgoing) Values(name string) []string {
	if i := slices.Index(r.names, name); i >= 0 {
		return r.values[i : i+1]
	}
	return nil
}

func (r *outgoing) free() {
	clear(r.values)
	*r = outgoing{names: r.names[:0], values: r.values[:0]}
	requests.Put(r)
}
