package rmtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/rm"
)

// env is the environment of one running case.
type env struct {
	testing.TB
	suite  *suite
	signer signer // nil means signing as the coordinator does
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
	onePhase   bool
	forgotten  string
	executed   int            // number of payloads executed before the prepare, which carries the rest
	first      int            // an execute carries payloads[first:last]
	last       int            // exclusive
	execution  string         // the execution id that later calls send
	overridden map[string]any // fields to send instead of the correct ones; a nil value omits the field
}

// newID returns a UUIDv7 with the given time.
func newID(at time.Time) string {
	var b [16]byte
	_, _ = rand.Read(b[:])
	ms := uint64(at.UnixMilli())
	binary.BigEndian.PutUint32(b[0:], uint32(ms>>16))
	binary.BigEndian.PutUint16(b[4:], uint16(ms))
	b[6] = 0x70 | b[6]&0x0f
	b[8] = 0x80 | b[8]&0x3f
	x := hex.EncodeToString(b[:])
	return x[:8] + "-" + x[8:12] + "-" + x[12:16] + "-" + x[16:20] + "-" + x[20:]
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
	id := newID(at)
	b := &branch{env: e, id: id, number: 1, marker: "m" + id[24:], term: 5, token: "00000005"}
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
		"transaction": b.id, "cluster": b.env.suite.target.Cluster, "branch": b.number, "service": b.env.suite.target.Service, "phase": phase,
		"attempt": 1, "term": b.term, "token": b.token, "shard": 0, "shards": 1,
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
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false) // payload bytes are digested as they are
	if err := enc.Encode(fields); err != nil {
		b.env.Fatalf("encode %s: %v", phase, err)
	}
	return buf.Bytes()
}

// call makes one call; it may be used from any goroutine.
func (b *branch) call(phase string) response {
	return b.env.post(phase, b.last-b.first, b.body(phase), b.key(phase))
}

func (b *branch) key(phase string) string {
	key := fmt.Sprintf("%s/%d/%s", b.id, b.number, phase)
	if phase == "execute" {
		key += fmt.Sprint("/", b.first)
	}
	return key
}

// post sends a call that carries the given number of operations.
func (e *env) post(phase string, operations int, body []byte, key string) response {
	ctx, cancel := context.WithTimeout(context.Background(), e.suite.target.StepTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.suite.base+"/"+phase, bytes.NewReader(body))
	if err != nil {
		return response{Result: rm.Result{Reason: err.Error()}}
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Accept-Encoding", "identity")
	req.Header.Set("Idempotency-Key", key)
	e.sign(req.Header, key, body)
	resp, err := e.suite.client.Do(req)
	if err != nil {
		return response{Result: rm.Result{Reason: err.Error()}}
	}
	defer resp.Body.Close()
	return read(e.reading(phase, operations), resp)
}

// expect makes a call whose response must be of one of the given kinds.
func (b *branch) expect(phase string, kinds ...string) response {
	b.env.Helper()
	a := b.call(phase)
	b.env.checkKind(a, b.settled(a, phase), phase, kinds...)
	return a
}

func (e *env) check(a response, phase string, kinds ...string) {
	e.Helper()
	e.checkKind(a, a.kind(), phase, kinds...)
}

func (e *env) checkKind(a response, got, phase string, kinds ...string) {
	e.Helper()
	for _, k := range kinds {
		if got == k {
			return
		}
	}
	e.Fatalf("%s returned %s, which is %q; want %q", phase, a, got, kinds)
}

// status checks the durable outcome, if the participant has a status endpoint.
func (b *branch) status(outcomes ...string) {
	b.env.Helper()
	if !b.env.suite.target.NoStatus {
		b.expect("status", outcomes...)
	}
}

// effects checks the number of committed effects, and that no reservations remain.
func (b *branch) effects(want int) {
	b.env.Helper()
	b.count("effects", b.env.suite.target.Effects, want)
	b.reserved(0)
}

func (b *branch) reserved(want int) {
	b.env.Helper()
	if f := b.env.suite.target.Reserved; f != nil {
		b.count("reservations", f, want)
	}
}

func (b *branch) count(what string, f func(context.Context, string) (int, error), want int) {
	b.env.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), b.env.suite.target.StepTimeout)
	defer cancel()
	got, err := f(ctx, b.marker)
	if err != nil {
		b.env.Fatalf("count %s: %v", what, err)
	}
	if got != want {
		b.env.Fatalf("%d %s of the branch, want %d", got, what, want)
	}
}

// restart restarts the participant, if the target supports that.
func (e *env) restart() {
	e.Helper()
	if e.suite.target.Restart == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 6*e.suite.target.StepTimeout)
	defer cancel()
	base, err := e.suite.target.Restart(ctx)
	if err != nil {
		e.Fatalf("restart: %v", err)
	}
	e.suite.base = base
	e.suite.client.CloseIdleConnections()
}

// concurrently makes n concurrent calls and counts their responses by kind. It retries after indefinite
// responses, as the coordinator would.
func (b *branch) concurrently(n int, phase string) map[string]int {
	const maxAttempts = 200
	responses := make(chan string, n)
	body, key := b.body(phase), b.key(phase)
	for range n {
		go func() {
			kind := "indefinite"
			for attempt := 0; kind == "indefinite" && attempt < maxAttempts; attempt++ {
				kind = b.settled(b.env.post(phase, b.last-b.first, body, key), phase)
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
	b.env.Helper()
	if got := b.concurrently(n, phase); got[kind] != n {
		b.env.Fatalf("%d concurrent %s calls returned %v; want all %q", n, phase, got, kind)
	}
}
