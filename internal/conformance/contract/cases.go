package contract

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
)

const duplicates = 32

// cases are the cases for prepared branches. Each case checks one requirement of the contract, which its name states.
var cases = slices.Concat(baseCases, handlerCases, fenceCases, executeCases, listingCases, signatureCases)

// baseCases cover the phases that every participant implements.
var baseCases = []branchCase{
	{name: "commit applies once", doc: commitDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed, e.suite.target.Succeed)
		b.expect("prepare", "yes")
		b.count("effects", e.suite.target.Effects, 0)
		b.reserved(2)
		b.status("prepared")
		b.expect("commit", "done")
		b.effects(2)
		b.status("committed")
	}},
	{name: "rollback applies nothing", doc: rollbackDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expect("prepare", "yes")
		b.expect("rollback", "done")
		b.effects(0)
		b.status("rolled_back")
	}},
	{name: "repeated calls get the same answer", doc: retriesDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		for range 3 {
			b.expect("prepare", "yes")
		}
		b.reserved(1)
		for range 3 {
			b.expect("commit", "done")
		}
		b.effects(1)
		r := e.branch(e.suite.target.Succeed)
		r.expect("prepare", "yes")
		for range 3 {
			r.expect("rollback", "done")
		}
		r.effects(0)
	}},
	{name: "concurrent duplicates execute once", doc: retriesDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expectConcurrently(duplicates, "prepare", "yes")
		b.reserved(1)
		b.expectConcurrently(duplicates, "commit", "done")
		b.effects(1)
		r := e.branch(e.suite.target.Succeed)
		r.expect("prepare", "yes")
		r.expectConcurrently(duplicates, "rollback", "done")
		r.effects(0)
	}},
	{name: "prepare racing rollback never stays prepared", doc: retriesDoc, run: func(e *env) {
		for range 10 {
			b := e.branch(e.suite.target.Succeed)
			votes := make(chan map[string]int, 1)
			go func() { votes <- b.concurrently(4, "prepare") }()
			b.expectConcurrently(4, "rollback", "done")
			<-votes // either vote is valid, depending on whether the rollback came first
			b.expect("prepare", "no")
			b.status("rolled_back")
			b.effects(0)
		}
	}},
	{name: "rollback before prepare leaves a tombstone", doc: rollbackDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expect("rollback", "done")
		b.status("rolled_back")
		b.expect("prepare", "no")
		e.restart()
		b.expect("prepare", "no")
		b.expect("rollback", "done")
		b.effects(0)
	}},
	{name: "prepare after rollback votes no", doc: prepareDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expect("prepare", "yes")
		b.expect("rollback", "done")
		b.expect("prepare", "no")
		b.effects(0)
		b.expect("commit", "rolled_back")
		b.effects(0)
	}},
	{name: "prepare after commit repeats yes", doc: prepareDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expect("prepare", "yes")
		b.expect("commit", "done")
		b.expect("prepare", "yes")
		b.effects(1)
		b.expect("commit", "done")
		b.effects(1)
		b.status("committed")
	}},
	{name: "commit of an unknown branch is not success", doc: commitDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expect("commit", "unknown")
		b.status("unknown")
		b.expect("prepare", "yes") // the commit and the status wrote nothing
		b.expect("rollback", "done")
		b.effects(0)
	}},
	{name: "the first end holds", doc: commitDoc, run: func(e *env) {
		c := e.branch(e.suite.target.Succeed)
		c.expect("prepare", "yes")
		c.expect("commit", "done")
		c.expect("rollback", "committed")
		c.status("committed")
		c.effects(1)
		r := e.branch(e.suite.target.Succeed, e.suite.target.Succeed) // the rollback must cancel both
		r.expect("prepare", "yes")
		r.expect("rollback", "done")
		r.expect("commit", "rolled_back")
		r.status("rolled_back")
		r.effects(0)
		t := e.branch(e.suite.target.Succeed) // never prepared
		t.expect("rollback", "done")
		t.expect("commit", "rolled_back")
		t.effects(0)
	}},
	{name: "no is sticky", doc: prepareDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed, e.suite.target.Refuse)
		b.expect("prepare", "no")
		b.expect("prepare", "no")
		e.restart()
		b.status("rolled_back") // checked first, because the next prepare could refuse afresh
		b.expect("prepare", "no")
		b.expect("commit", "rolled_back")
		b.expect("rollback", "done")
		b.effects(0) // including the operation before the refused one
	}},
	{name: "no is sticky when its cause is gone", doc: prepareDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Refuse)
		b.expect("prepare", "no")
		good := b.with(func(b *branch) { b.payloads = []json.RawMessage{e.suite.target.Succeed(b.marker)} })
		good.expect("prepare", "no")
		good.effects(0)
	}},
	{name: "a wrong count gets no yes vote", doc: requestsDoc, run: checksCount},
	{name: "digest and count are checked", doc: requestsDoc, needs: []feature{digests}, run: func(e *env) {
		e.doesNotPrepare("digest", digest(e.branch(e.suite.target.Succeed, e.suite.target.Succeed).payloads))
		checksCount(e)
	}},
	{name: "a payload with an escaped letter gets a yes vote", doc: requestsDoc, run: func(e *env) {
		// A service that computes the digest from its own encoding of the payload votes no.
		b := e.branch(e.suite.target.Succeed)
		b.payloads[0] = escapeLetter(b.payloads[0], b.marker)
		b.expect("prepare", "yes")
		b.expect("prepare", "yes")
		// Effects are not counted, because a correct service may store the payload as it is, and search it for the marker.
		b.expect("rollback", "done")
	}},
	{name: "other work under the same identity is refused", doc: prepareDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expect("prepare", "yes")
		b.with(func(b *branch) { b.payloads = append(b.payloads[:1:1], e.suite.target.Succeed(b.marker)) }).expect("prepare", "no")
		other := e.branch(e.suite.target.Succeed) // the count is the same, so only the stored digest shows the difference
		other.id = b.id
		other.expect("prepare", "no")
		b.reserved(1)
		b.expect("commit", "done")
		b.effects(1)
		other.effects(0)
	}},
	{name: "branches of one transaction are apart", doc: requestsDoc, run: func(e *env) {
		one := e.branch(e.suite.target.Succeed)
		two := one.with(func(b *branch) { b.number, b.marker = 2, b.marker+"-2" })
		two.payloads = []json.RawMessage{e.suite.target.Succeed(two.marker)}
		one.expect("prepare", "yes")
		two.expect("prepare", "yes")
		one.expect("commit", "done")
		two.expect("rollback", "done")
		one.effects(1)
		two.effects(0)
	}},
	{name: "an older term is refused", doc: staleDoc, needs: []feature{terms}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		older := b.with(func(b *branch) { b.term-- })
		b.expect("prepare", "yes")
		for _, phase := range []string{"prepare", "commit", "rollback"} {
			older.expect(phase, "indefinite")
		}
		b.status("prepared")
		newer := b.with(func(b *branch) { b.term++ })
		newer.expect("prepare", "yes") // a new leader retries, which records its term
		e.restart()
		b.expect("rollback", "indefinite")
		newer.status("prepared")
		newer.expect("commit", "done")
		b.effects(1)
		older.expect("prepare", "indefinite", "yes")
		older.expect("rollback", "indefinite", "committed")
		t := e.branch(e.suite.target.Succeed)
		t.expect("rollback", "done")
		t.with(func(b *branch) { b.term-- }).expect("prepare", "indefinite", "no")
		t.effects(0)
	}},
	{name: "a stale fencing token is refused", doc: staleDoc, needs: []feature{tokens}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		stale := b.with(func(b *branch) { b.token = e.suite.token(4) })
		b.expect("prepare", "yes")
		for _, phase := range []string{"prepare", "commit", "rollback"} {
			stale.expect(phase, "indefinite")
		}
		b.status("prepared")
		b.with(func(b *branch) { b.token = "" }).expect("prepare", "yes") // a call without a token claims no locks
		b.expect("commit", "done")
		b.effects(1)
	}},
	{name: "a yes survives a restart", doc: contractDoc, needs: []feature{restarts}, run: func(e *env) {
		c, r := e.branch(e.suite.target.Succeed), e.branch(e.suite.target.Succeed)
		c.expect("prepare", "yes")
		r.expect("prepare", "yes")
		e.restart()
		c.status("prepared")
		c.expect("prepare", "yes")
		c.reserved(1)
		c.expect("commit", "done")
		r.expect("rollback", "done")
		c.effects(1)
		r.effects(0)
		e.restart()
		c.effects(1)
		r.effects(0)
		c.expect("commit", "done")
		c.expect("rollback", "committed")
		r.expect("prepare", "no")
		r.expect("commit", "rolled_back")
		c.effects(1)
	}},
	{name: "status tells and writes nothing", doc: statusDoc, needs: []feature{hasStatus}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		for range 3 {
			b.expect("status", "unknown")
		}
		b.expect("prepare", "yes")
		b.expect("status", "prepared")
		b.expect("commit", "done")
		b.expect("status", "committed")
		r := e.branch(e.suite.target.Refuse)
		r.expect("prepare", "no")
		r.expect("status", "rolled_back")
		t := e.branch(e.suite.target.Succeed)
		t.expect("rollback", "done")
		t.expect("status", "rolled_back")
	}},
	{name: "results are repeated", doc: prepareDoc, needs: []feature{results}, run: func(e *env) {
		b := e.branch(e.suite.target.Results)
		first := b.expect("prepare", "yes").Results
		if len(first) == 0 {
			e.Fatalf("no results with the first yes")
		}
		same := func(when string) {
			again := b.expect("prepare", "yes").Results
			if want, got := compact(first), compact(again); want != got {
				e.Fatalf("results %s: got %s, want %s as in the first response", when, got, want)
			}
		}
		same("of a duplicate")
		e.restart()
		if !e.suite.target.VolatileResults || !b.expect("prepare", "yes").ResultsPending {
			same("after a restart, without results_pending")
		}
		b.expect("commit", "done")
		same("after the commit")
	}},
	{name: "read_only ends in phase one", doc: prepareDoc, needs: []feature{readOnly}, run: func(e *env) {
		b := e.branch(e.suite.target.ReadOnly)
		b.expect("prepare", "read_only")
		b.expect("prepare", "read_only")
		e.restart()
		b.expect("prepare", "read_only")
		b.effects(0)
		b.status("prepared", "committed", "unknown")
		b.expect("rollback", "done") // the transaction aborts; a late prepare must not revive it
		b.expect("prepare", "no")
		c := e.branch(e.suite.target.ReadOnly)
		c.expect("prepare", "read_only")
		c.expect("commit", "done") // no coordinator sends this, but it is not a contradiction
		c.effects(0)
	}},
	{name: "one-phase prepare commits", doc: prepareDoc, needs: []feature{onePhase}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.onePhase = true
		b.expect("prepare", "yes")
		b.effects(1)
		b.status("committed")
		b.expect("prepare", "yes")
		e.restart()
		b.expect("prepare", "yes")
		b.effects(1)
		b.expect("commit", "done")
		b.expect("rollback", "committed")
		b.effects(1)
	}},
	{name: "one-phase duplicates execute once", doc: prepareDoc, needs: []feature{onePhase}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.onePhase = true
		b.expectConcurrently(duplicates, "prepare", "yes")
		b.effects(1)
	}},
	{name: "one-phase refusal is durable", doc: prepareDoc, needs: []feature{onePhase}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed, e.suite.target.Refuse)
		b.onePhase = true
		b.expect("prepare", "no")
		e.restart()
		b.status("rolled_back")
		good := b.with(func(b *branch) { b.payloads = b.payloads[:1] })
		good.expect("prepare", "no")
		b.effects(0)
		t := e.branch(e.suite.target.Succeed)
		t.onePhase = true
		t.expect("rollback", "done")
		t.expect("prepare", "no")
		t.effects(0)
	}},
	{name: "forgotten transactions are refused", doc: forgetDoc, needs: []feature{forgets}, alone: true, run: func(e *env) {
		// These ids are much older than those of other cases, whose rows must not be forgotten. The
		// watermark is just above them, so that the suite can run again on the same data.
		past := time.Now().Add(-time.Hour)
		never := e.branchAt(past, e.suite.target.Succeed)
		ended := e.branchAt(past, e.suite.target.Succeed)
		inDoubt := e.branchAt(past, e.suite.target.Succeed)
		tombstone := e.branchAt(past, e.suite.target.Succeed)
		ended.expect("prepare", "yes")
		ended.expect("commit", "done")
		tombstone.expect("rollback", "done")
		inDoubt.expect("prepare", "yes")
		watermarkCall := e.branch(e.suite.target.Succeed)
		watermarkCall.forgotten = floor(past.Add(time.Millisecond))
		watermarkCall.expect("prepare", "yes")
		watermarkCall.expect("rollback", "done")
		for range 2 {
			for _, b := range []*branch{never, tombstone} {
				b.expect("prepare", "no")
				b.effects(0)
			}
			if got := ended.call("prepare").kind(); got == "indefinite" || got == "read_only" {
				e.Fatalf("prepare of a committed, forgotten branch: %s", got)
			}
			ended.effects(1)
			inDoubt.status("prepared") // a yes vote never expires, even below the watermark
		}
		inDoubt.expect("commit", "done")
		inDoubt.effects(1)
		later := e.branch(e.suite.target.Succeed)
		later.expect("prepare", "yes")
		later.expect("commit", "done")
		later.effects(1)
	}},
	{name: "malformed calls change nothing", doc: malformedDoc, run: malformed},
	{name: "unknown fields are tolerated", doc: requestsDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed).with(func(b *branch) {
			b.overridden["added_later"] = map[string]any{"a": []int{1}}
		})
		b.expect("prepare", "yes")
		b.expect("commit", "done")
		b.effects(1)
	}},
	{name: "an early cancelled call leaves no trace that binds", doc: malformedDoc, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		body := b.body("prepare")
		// Half a body, then the end of the connection.
		req, err := http.NewRequest(http.MethodPost, e.url("prepare"), struct{ *bytes.Reader }{bytes.NewReader(body[:len(body)/2])})
		if err != nil {
			e.Fatalf("%v", err)
		}
		req.ContentLength = int64(len(body))
		req.Header.Set("Content-Type", "application/json")
		if resp, err := e.suite.client.Do(req); err == nil {
			resp.Body.Close()
			if resp.StatusCode < 400 || resp.StatusCode == http.StatusConflict {
				e.Fatalf("a truncated body returned status %d", resp.StatusCode)
			}
		}
		b.status("unknown")
		b.expect("prepare", "yes")
		b.expect("commit", "done")
		b.effects(1)
	}},
}

// checksCount checks that a prepare gets no yes vote if its count is not the number of its operations.
func checksCount(e *env) {
	e.doesNotPrepare("count", 7)
	e.doesNotPrepare("operations", []map[string]json.RawMessage{})
	// The body has lost an operation in transit.
	lost := e.branch(e.suite.target.Succeed, e.suite.target.Succeed).with(func(b *branch) {
		b.overridden["operations"] = []map[string]json.RawMessage{{"payload": b.payloads[0]}}
	})
	lost.expect("prepare", "no")
	lost.effects(0)
}

// doesNotPrepare checks that a prepare gets no yes vote if the field has the given value instead of the correct one.
func (e *env) doesNotPrepare(field string, value any) {
	b := e.branch(e.suite.target.Succeed)
	b.with(func(b *branch) { b.overridden[field] = value }).expect("prepare", "no", "indefinite")
	b.expect("rollback", "done")
	b.effects(0)
}

// quotedLetter matches only inside a JSON string, because no letter can follow a closing quote.
var quotedLetter = regexp.MustCompile(`"[A-Za-z]`)

// escapeLetter returns the same JSON value, with the marker's first letter written as an escape such as \u006d.
// A payload need not contain its marker, which may stand for a number. Another string's letter is then escaped.
func escapeLetter(payload json.RawMessage, marker string) json.RawMessage {
	at := bytes.Index(payload, []byte(marker))
	if at < 0 {
		match := quotedLetter.FindIndex(payload)
		if match == nil {
			return payload
		}
		at = match[0] + len(`"`)
	}
	return fmt.Appendf(nil, `%s\u%04x%s`, payload[:at], payload[at], payload[at+1:])
}

// malformed checks that malformed calls get an indefinite response (a 4xx that is neither a vote nor an
// outcome), and do not affect the branch that they appear to name.
func malformed(e *env) {
	for name, change := range map[string]map[string]any{
		"no transaction":      {"transaction": nil},
		"transaction no uuid": {"transaction": "1"},
		"uuid of version 4":   {"transaction": "0195b6a0-0000-4000-8000-000000000000"},
		"upper-case id":       {"transaction": strings.ToUpper(conformance.NewID(time.Now()))},
		"branch is text":      {"branch": "one"},
		"branch is negative":  {"branch": -1},
		"phase is another":    {"phase": "rollback"},
		"payload missing":     {"operations": []map[string]any{{}}},
		"operations no list":  {"operations": "x"},
		"term is text":        {"term": "five"},
	} {
		b := e.branch(e.suite.target.Succeed)
		bad := b.with(func(b *branch) { b.overridden = change })
		if a := bad.try("prepare"); a.kind() != "indefinite" {
			e.Fatalf("%s: prepare returned %s", name, a)
		}
		b.status("unknown")
		b.effects(0)
	}
	b := e.branch(e.suite.target.Succeed)
	good := b.body("prepare")
	oversized := bytes.Repeat([]byte(" "), 64<<20) // a coordinator sends 20 MiB at most
	copy(oversized[len(oversized)-len(good):], good)
	for name, body := range map[string][]byte{
		"empty":         {},
		"not JSON":      []byte("prepare, please"),
		"a list":        []byte(`[` + string(good) + `]`),
		"null":          []byte(`null`),
		"cut off":       good[:len(good)-5],
		"trailing data": append(append([]byte{}, good...), `{"transaction":1}`...),
		"deeply nested": []byte(strings.Repeat("[", 100_000)),
		"64 MiB":        oversized,
	} {
		if a := e.post("prepare", 0, body, b.id+"/1/prepare"); a.kind() != "indefinite" {
			e.Fatalf("%s: prepare returned %s", name, a)
		}
		b.status("unknown")
	}
	for _, phase := range []string{"commit", "rollback"} {
		if a := e.post(phase, 0, []byte(`{}`), "x"); a.kind() != "indefinite" {
			e.Fatalf("%s with an empty object returned %s", phase, a)
		}
	}
	b.expect("prepare", "yes")
	b.expect("rollback", "done")
	b.effects(0)
}

func compact(results [][]byte) string {
	var b bytes.Buffer
	for _, r := range results {
		if err := json.Compact(&b, r); err != nil {
			return err.Error()
		}
		b.WriteByte(' ')
	}
	return b.String()
}
