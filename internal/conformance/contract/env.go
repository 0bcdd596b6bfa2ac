package contract

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/text/verbatim"
)

// env is the environment of one running case.
type env struct {
	*conformance.T
	suite  *Suite
	urls   map[string]string // of a second copy of the participant; nil means the first
	signer signer            // nil means signing as the coordinator does
	header http.Header       // added to every call after it is signed
}

// branch is one branch of one transaction, with the values to send in its calls.
type branch struct {
	env        *env
	id         string
	number     uint32
	marker     string
	payloads   []json.RawMessage
	term       uint64
	token      string
	identity   string
	cluster    string
	onePhase   bool
	forgotten  string
	executed   int            // number of payloads executed before the prepare, which carries the rest
	first      int            // an execute carries payloads[first:last]
	last       int            // exclusive
	execution  string         // the execution id that later calls send
	overridden map[string]any // fields to send instead of the correct ones; a nil value omits the field
}

// floor returns the lowest id with the given time.
func floor(at time.Time) string {
	x := fmt.Sprintf("%012x", at.UnixMilli())
	return x[:8] + "-" + x[8:] + "-7000-8000-000000000000"
}

// branch returns a branch of a new transaction, with one payload from each builder.
func (e *env) branch(builders ...func(string) json.RawMessage) *branch {
	return e.branchAt(time.Now(), builders...)
}

func (e *env) branchAt(at time.Time, builders ...func(string) json.RawMessage) *branch {
	id := conformance.NewID(at)
	b := &branch{env: e, id: id, number: 1, marker: "m" + id[24:], term: 5, token: e.suite.token(5)}
	b.identity, b.cluster = e.suite.target.Identity, e.suite.target.Cluster
	for _, build := range builders {
		var compact bytes.Buffer // as the coordinator sends it
		if err := json.Compact(&compact, build(b.marker)); err != nil {
			e.Fatalf("payload: %v", err)
		}
		b.payloads = append(b.payloads, compact.Bytes())
	}
	return b
}

// with returns a copy changed by f.
func (b *branch) with(f func(*branch)) *branch {
	c := *b
	c.overridden = make(map[string]any)
	f(&c)
	return &c
}

func digest(payloads []json.RawMessage) string {
	var d []byte
	for _, p := range payloads {
		sum := sha256.Sum256(append(append([]byte{}, d...), p...))
		d = sum[:]
	}
	return hex.EncodeToString(d)
}

// body returns the request body that the contract specifies.
func (b *branch) body(phase string) []byte {
	fields := map[string]any{
		"transaction": b.id, "cluster": b.cluster, "branch": b.number, "service": b.env.suite.target.Service, "phase": phase,
		"attempt": 1, "term": b.term, "token": b.token, "shard": 0, "shards": 1,
	}
	if b.identity != "" {
		fields["identity"] = b.identity
	}
	if b.forgotten != "" {
		fields["forgotten_below"] = b.forgotten
	}
	if phase == "prepare" || phase == "execute" {
		first, last := b.executed, len(b.payloads)
		if phase == "execute" {
			first, last = b.first, b.last
			fields["first"] = first
		}
		operations := make([]map[string]json.RawMessage, last-first)
		for i, p := range b.payloads[first:last] {
			operations[i] = map[string]json.RawMessage{"payload": p}
		}
		fields["operations"], fields["count"], fields["digest"] = operations, len(operations), digest(b.payloads[:last])
		if b.execution != "" {
			fields["execution"] = b.execution
		}
		if phase == "prepare" && b.executed > 0 {
			fields["executed"] = b.executed
		}
		if phase == "prepare" && b.onePhase {
			fields["one_phase"] = true
		}
	}
	for name, value := range b.overridden {
		if value == nil {
			delete(fields, name)
			continue
		}
		fields[name] = value
	}
	body, err := verbatim.JSON(fields) // payload bytes are digested as they are
	if err != nil {
		b.env.Fatalf("encode %s: %v", phase, err)
	}
	return body
}

func (b *branch) key(phase string) string {
	key := fmt.Sprintf("%s/%d/%s", b.id, b.number, phase)
	if phase == "execute" {
		key += fmt.Sprint("/", b.first)
	}
	return key
}

// call makes a call, and retries it while the participant is overloaded. It may be used from any goroutine.
func (b *branch) call(phase string) response { return b.callFor(b.env.suite.target.StepTimeout, phase) }

// try is like call, for a call to which 503 may be the right response. It gives up after a few attempts.
func (b *branch) try(phase string) response { return b.callFor(briefPatience, phase) }

const briefPatience = 250 * time.Millisecond

func (b *branch) callFor(patience time.Duration, phase string) response {
	body := b.body(phase)
	return retry(patience, func() response { return b.env.post(phase, b.last-b.first, body, b.key(phase)) })
}

// retry repeats an attempt while the service is busy.
func retry(patience time.Duration, attempt func() response) (a response) {
	conformance.Poll(patience, func() bool {
		a = attempt()
		return !a.busy
	})
	return a
}

// post makes one attempt of a call that carries the given number of operations.
func (e *env) post(phase string, operations int, body []byte, key string) response {
	return e.postWithin(e.suite.target.StepTimeout, phase, operations, body, key)
}

func (e *env) postWithin(timeout time.Duration, phase string, operations int, body []byte, key string) response {
	h := http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {key}}
	e.sign(h, key, body)
	a := e.exchange(timeout, http.MethodPost, e.url(phase), h, body)
	if a.Reason == "" {
		reading := remote.Reading{Phase: phases[phase], Operations: operations, ReadOnly: true}
		a.Result = reading.Read(a.status, []byte(a.body))
	}
	a.Unclear = remote.Unclear(&a.Result, a.status)
	return a
}

// url returns the URL of a route such as "prepare" or "actions/NAME/do".
func (e *env) url(route string) string {
	if e.urls != nil {
		return e.urls[route]
	}
	return cmp.Or(e.suite.target.URLs[route], e.suite.base+"/"+route)
}

// exchange sends one request and logs it. If no usable response arrives, the result has a Reason.
func (e *env) exchange(timeout time.Duration, method, url string, h http.Header, body []byte) (a response) {
	defer func() {
		received := a.Reason
		if received == "" {
			received = fmt.Sprint(a.status, " ", conformance.Excerpt([]byte(a.body)))
		}
		e.Logf("> %s\n< %s", strings.TrimSpace(method+" "+url+" "+conformance.Excerpt(body)), received)
	}()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return response{Result: rm.Result{Reason: err.Error()}}
	}
	req.Header = h
	maps.Copy(req.Header, e.header)
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := e.suite.client.Do(req)
	if err != nil {
		return response{Result: rm.Result{Reason: err.Error()}}
	}
	defer resp.Body.Close()
	received, err := io.ReadAll(io.LimitReader(resp.Body, rm.MaxResponseBytes+1))
	a = response{
		status:      resp.StatusCode,
		busy:        resp.StatusCode == http.StatusServiceUnavailable,
		contentType: resp.Header.Get("Content-Type"),
		identity:    resp.Header.Get(rm.IdentityHeader),
		header:      resp.Header,
		body:        string(received),
	}
	switch {
	case err != nil:
		a.Reason = err.Error()
	case len(received) > rm.MaxResponseBytes:
		a.Reason = fmt.Sprintf("a response of more than %d bytes", rm.MaxResponseBytes)
	}
	return a
}

// expect makes a call whose response must be of one of the given kinds.
func (b *branch) expect(phase string, kinds ...string) response {
	call := b.call
	if slices.Contains(kinds, "indefinite") {
		call = b.try
	}
	a := call(phase)
	b.env.checkKind(a, b.settled(a, phase), phase, kinds...)
	return a
}

// expectStatus makes a call whose response must have the given HTTP status.
func (b *branch) expectStatus(phase string, status int) {
	b.env.checkStatus(b.call(phase), phase, status)
}

func (e *env) checkStatus(a response, phase string, status int) {
	if a.status != status {
		e.Fatalf("%s returned %s; want the status %d", phase, a, status)
	}
}

func (e *env) check(a response, phase string, kinds ...string) {
	e.checkKind(a, a.kind(), phase, kinds...)
}

func (e *env) checkKind(a response, got, phase string, kinds ...string) {
	for _, k := range kinds {
		if got == k {
			return
		}
	}
	e.Fatalf("%s returned %s, which is %q; want %q", phase, a, got, kinds)
}

// status checks the durable outcome, if the participant has a status endpoint.
func (b *branch) status(outcomes ...string) {
	if !b.env.suite.target.NoStatus {
		b.expect("status", outcomes...)
	}
}

// effects checks the number of committed effects, and that no reservations remain.
func (b *branch) effects(want int) {
	b.count("effects", b.env.suite.target.Effects, want)
	b.reserved(0)
}

func (b *branch) reserved(want int) {
	if f := b.env.suite.target.Reserved; f != nil {
		b.count("reservations", f, want)
	}
}

func (b *branch) count(what string, f func(context.Context, string) (int, error), want int) {
	ctx, cancel := context.WithTimeout(context.Background(), b.env.suite.target.StepTimeout)
	defer cancel()
	got, err := f(ctx, b.marker)
	if err != nil {
		b.env.Fatalf("count %s: %v", what, err)
	}
	b.env.Logf("%s under %s: %d", what, b.marker, got)
	if got != want {
		b.env.Fatalf("%d %s of the branch, want %d", got, what, want)
	}
}

// restart restarts the participant, if the target supports that.
func (e *env) restart() { e.restartThen(nil) }

// restartThen is like restart, and calls first before any other case can reach the new process.
func (e *env) restartThen(first func()) {
	if e.suite.target.Restart == nil {
		if first != nil {
			first()
		}
		return
	}
	e.Logf("the participant is killed and restarted")
	if err := e.Interrupt(e.suite.restart, first); err != nil {
		e.Fatalf("restart: %v", err)
	}
}

// concurrently makes n concurrent calls and counts their responses by kind. It retries after indefinite
// responses, as the coordinator would.
func (b *branch) concurrently(n int, phase string) map[string]int {
	const maxAttempts = 200
	responses := make(chan string, n)
	deadline := time.Now().Add(b.env.suite.target.StepTimeout)
	for range n {
		go func() {
			kind := "indefinite"
			for attempt := 0; kind == "indefinite" && attempt < maxAttempts && time.Now().Before(deadline); attempt++ {
				kind = b.settled(b.call(phase), phase)
			}
			responses <- kind
		}()
	}
	kinds := make(map[string]int)
	for range n {
		kinds[<-responses]++
	}
	return kinds
}

func (b *branch) expectConcurrently(n int, phase, kind string) {
	if got := b.concurrently(n, phase); got[kind] != n {
		b.env.Fatalf("%d concurrent %s calls returned %v; want all %q", n, phase, got, kind)
	}
}
