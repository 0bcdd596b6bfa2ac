//go:build integration

package reservations

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/batch"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var batchCases = cases{
	"a batch is one group":                 batchIsOneGroup,
	"a batch's calls are authenticated":    batchedCallsAreAuthenticated,
	"a locked row delays no batched call":  lockedRowDelaysNoBatchedCall,
	"batched duplicates take effect once":  batchedDuplicatesTakeEffectOnce,
	"an order takes few round trips":       orderTakesFewRoundTrips,
	"a declared group keeps its guards":    declaredGroupKeepsItsGuards,
	"locked keys make a group start again": lockedKeysMakeGroupStartAgain,
}

// batchSender is a coordinator that sends batches to an instance.
type batchSender struct {
	t        *testing.T
	url      string
	keys     []signature.Key
	requests atomic.Int64 // that the server's handler has seen
}

func (in *instance) overHTTP() *batchSender {
	s := &batchSender{t: in.t, keys: []signature.Key{bytes.Repeat([]byte{1}, 32)}}
	trust := participant.Trust{Keys: []string{s.keys[0].Text()}}
	binding, err := trust.Handler("bank", in.Resource, participant.Limits{CallTimeout: patience}, slog.New(slog.DiscardHandler))
	testkit.NoError(in.t, err)
	server := porttest.NewServer(in.t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		binding.ServeHTTP(w, r)
	}))
	in.t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *batchSender) line(c *participant.Call) *batch.Call {
	operations := []map[string]any{}
	for _, payload := range c.Operations {
		operations = append(operations, map[string]any{"payload": payload})
	}
	body, err := json.Marshal(map[string]any{
		"cluster": c.Cluster, "transaction": c.Transaction, "branch": c.Branch, "service": c.Service, "phase": c.Phase, "term": c.Term,
		"shard": 0, "shards": 1, "operations": operations, "count": c.Count, "digest": c.Digest, "identity": c.Identity,
	})
	testkit.NoError(s.t, err)
	line, header := &batch.Call{Path: string(c.Phase), Body: body}, http.Header{}
	signature.Sign(header, s.keys, signature.Subject{Key: fmt.Sprintf("%s/%d/%s", c.Transaction, c.Branch, c.Phase)}, time.Now(), body)
	for name := range header {
		line.Names, line.Values = append(line.Names, name), append(line.Values, header.Get(name))
	}
	return line
}

// stream sends a batch, and calls received with the position, status and body of each response.
func (s *batchSender) stream(lines []*batch.Call, received func(i int, response string)) {
	var body []byte
	for i, line := range lines {
		line.ID = i + 1
		body = line.Append(body)
	}
	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, s.url+"/batch", bytes.NewReader(body))
	testkit.NoError(s.t, err)
	r.Header.Set("Content-Type", batch.ContentType)
	r.Close = true
	signature.Sign(r.Header, s.keys, signature.Subject{Key: batch.SignedAs}, time.Now(), body)
	resp, err := http.DefaultClient.Do(r)
	testkit.NoError(s.t, err)
	defer resp.Body.Close()
	decoder := json.NewDecoder(resp.Body)
	for range lines {
		var line struct {
			ID, Status int
			Body       json.RawMessage
		}
		testkit.NoError(s.t, decoder.Decode(&line))
		received(line.ID-1, fmt.Sprintf("%d %s", line.Status, line.Body))
	}
}

// send sends calls in one batch, and checks the beginning of each response.
func (s *batchSender) send(calls []*participant.Call, want func(i int) string) {
	s.t.Helper()
	lines := make([]*batch.Call, len(calls))
	for i, c := range calls {
		lines[i] = s.line(c)
	}
	s.stream(lines, func(i int, got string) {
		if !strings.HasPrefix(got, want(i)) {
			s.t.Errorf("call %d: %s, want %s", i, got, want(i))
		}
	})
}

const (
	votesYes    = `200 {"vote":"yes"}`
	isCommitted = `200 {"outcome":"committed"}`
)

func always(response string) func(int) string { return func(int) string { return response } }

func decisions(prepares []*participant.Call, phase participant.Phase) (calls []*participant.Call) {
	for _, c := range prepares {
		calls = append(calls, decision(c, phase))
	}
	return calls
}

func payments(n int) (calls []*participant.Call) {
	for range n {
		calls = append(calls, prepare(takes(1, 1), gives(2, 1)))
	}
	return calls
}

func batchIsOneGroup(t *testing.T, d *database) {
	var requests atomic.Int64
	d.intercept(func([]byte) { requests.Add(1) })
	d.exec("UPDATE account SET balance = 10000")
	s, rounds, want := d.start(paymentsFile).overHTTP(), 0, int64(2*1)
	if d.kind == "mysql" {
		want = 2 * 2
	}
	got := fewestRoundTrips(&requests, want, func() {
		calls := payments(5) // few enough for each request to reach the proxy in one piece
		s.send(calls, always(votesYes))
		s.send(decisions(calls, participant.PhaseCommit), always(isCommitted))
		rounds++
	})
	if got != want {
		t.Errorf("a batch of prepares and one of commits took %d round trips, want %d", got, want)
	}
	if n := s.requests.Load(); n != int64(2*rounds) {
		t.Errorf("%d batches made %d HTTP requests", 2*rounds, n)
	}

	calls := slices.Insert(payments(4), 2, prepare(takes(1, 20000)))
	s.send(calls, func(i int) string {
		if i == 2 {
			return `200 {"vote":"no","reason":"insufficient balance","code":"insufficient","position":0}`
		}
		return votesYes
	})
	s.send(decisions(calls, participant.PhaseRollback), always(`200 {"outcome":"rolled_back"}`))
	d.expectAccount(1, 10000-5*rounds, 0)
	d.expectAccount(2, 10000+5*rounds, 0)
}

func batchedCallsAreAuthenticated(t *testing.T, d *database) {
	in := d.start(paymentsFile)
	in.rollBack(in.accepts(takes(1, 1), gives(2, 1)))
	s, calls := in.overHTTP(), payments(8)
	calls[4].Service, calls[5].Identity, calls[6].Digest = "other", "0123", strings.Repeat("0", 64)
	var lines []*batch.Call
	for _, c := range calls {
		lines = append(lines, s.line(c))
	}
	lines[1].Names, lines[1].Values = nil, nil
	lines[2].Body = bytes.Replace(lines[2].Body, []byte(`"term":1`), []byte(`"term":2`), 1)
	lines[3].Path = "commit"
	signed := http.Header{}
	signature.Sign(signed, s.keys, signature.Subject{Key: "another call"}, time.Now(), lines[7].Body)
	for i, name := range lines[7].Names {
		lines[7].Values[i] = signed.Get(name)
	}
	want := []string{votesYes, "401", "401", "400", "421", "421", `200 {"vote":"no"`, "401"}
	s.stream(lines, func(i int, got string) {
		if !strings.HasPrefix(got, want[i]) {
			t.Errorf("line %d: %s, want %s", i, got, want[i])
		}
	})
	d.expectAccount(1, 99, 0)
}

func lockedRowDelaysNoBatchedCall(t *testing.T, d *database) {
	in := d.start(paymentsFile)
	in.rollBack(in.accepts(takes(1, 1)))
	s := in.overHTTP()
	holder, err := d.db.Begin()
	testkit.NoError(t, err)
	defer func() { _ = holder.Rollback() }()
	_, err = holder.Exec("UPDATE account SET held = held + 0 WHERE id = 1")
	testkit.NoError(t, err)
	s.stream([]*batch.Call{s.line(prepare(takes(1, 5))), s.line(prepare(takes(2, 5)))}, func(i int, got string) {
		if got != votesYes {
			t.Errorf("call %d: %s", i, got)
		}
		if i == 1 { // the other call cannot respond before this
			testkit.NoError(t, holder.Rollback())
		}
	})
	in.accepts(takes(1, 5)) // its key is no longer blocked
	d.expectAccount(1, 90, 0)
	d.expectAccount(2, 95, 0)
}

func batchedDuplicatesTakeEffectOnce(_ *testing.T, d *database) {
	first, second := d.start(paymentsFile), d.start(paymentsFile)
	for _, in := range []*instance{first, second} {
		in.rollBack(in.accepts(takes(1, 1), gives(2, 1)))
	}
	calls := payments(5)
	senders := []*batchSender{first.overHTTP(), second.overHTTP()}
	for _, s := range senders {
		s.send(slices.Concat(calls, calls), always(votesYes))
	}
	for _, s := range senders {
		s.send(decisions(slices.Concat(calls, calls), participant.PhaseCommit), always(isCommitted))
	}
	d.expectAccount(1, 95, 0)
	d.expectAccount(2, 105, 0)
}
