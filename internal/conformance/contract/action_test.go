//go:build integration

package contract

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// actionModel is a service with one action and at most one planted fault.
type actionModel struct {
	fault string
	key   signature.Key

	mu        sync.Mutex
	records   map[string]*actionRecord
	effects   map[string]int
	watermark string
	serial    int
	waiting   int           // concurrent dos that have found no record
	overlap   chan struct{} // closed once two of them have
}

type actionRecord struct {
	state  string // done or undone
	result int
}

func (m *actionModel) restart() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, r := range m.records {
		if m.fault == "loses records at a restart" || m.fault == "loses tombstones at a restart" && r.state == "undone" {
			delete(m.records, key)
		}
	}
	if m.fault == "loses the watermark at a restart" {
		m.watermark = ""
	}
}

func (m *actionModel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, body := m.serve(r)
	if m.fault != "echoes the identity only in do" || path.Base(r.URL.Path) == "do" {
		w.Header().Set("Assent-Identity", modelIdentity)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body)
}

func (m *actionModel) serve(r *http.Request) (status int, body string) {
	received, _ := io.ReadAll(r.Body) // a truncated body fails the checks below
	afterCommit := r.Header.Get("Assent-When") == "after_commit"
	if !m.verify(r, received, afterCommit) {
		return 401, `{}`
	}
	if identity := r.Header.Get("Assent-Identity"); identity != "" && identity != modelIdentity && m.fault != "ignores the identity" {
		return 421, `{}`
	}
	type work struct{ Do, Marker string }
	var request struct {
		work
		Payload work
		Result  *int
	}
	if err := json.Unmarshal(received, &request); err != nil && m.fault != "accepts malformed payloads" {
		return 400, `{}`
	}
	id := r.Header.Get("Assent-Transaction")
	key := id + "/" + r.Header.Get("Assent-Branch")
	switch m.fault {
	case "ignores the branch":
		key = id
	case "keys records by term":
		key += r.Header.Get("Assent-Term")
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forget(r.Header.Get("Assent-Forgotten-Below"))
	switch {
	case m.records[key] == nil && id < m.watermark && m.fault == "refuses forgotten calls definitely":
		return 422, `{"refused":true,"reason":"forgotten"}`
	case m.records[key] == nil && id < m.watermark && m.fault != "deletes records but ignores the watermark":
		return 412, `{}`
	case path.Base(r.URL.Path) == "validate":
		return m.validate(key, request.Do, request.Marker)
	case path.Base(r.URL.Path) == "undo":
		m.undo(key, request.Payload.Marker, request.Result != nil)
		return 200, `{}`
	}
	if request.Do == "refuse" && afterCommit && m.fault == "stores refusals after the commit" {
		m.records[key] = &actionRecord{state: "undone"}
	}
	return m.do(key, request.Do, request.Marker)
}

func (m *actionModel) verify(r *http.Request, body []byte, afterCommit bool) bool {
	keys := []signature.Key{m.key}
	at, err := signature.Verify(r.Header, keys, body)
	if err == nil && m.fault != "verifies only the body" {
		err = signature.VerifySubject(r.Header, keys, signature.Subject{Key: r.Header.Get("Idempotency-Key"), Action: "book"})
	}
	mustBeRecent := path.Base(r.URL.Path) == "do" && !afterCommit && m.fault != "accepts old calls" || m.fault == "rejects all old calls"
	return err == nil && (!mustBeRecent || time.Since(at) < time.Hour) || m.fault == "accepts unsigned calls"
}

func (m *actionModel) forget(below string) {
	m.watermark = max(m.watermark, below)
	for key := range m.records {
		if key < m.watermark {
			delete(m.records, key)
		}
	}
}

func (m *actionModel) validate(key, do, marker string) (int, string) {
	switch {
	case do == "invalid" && m.fault == "refuses without a reason":
		return 422, `{}`
	case do == "invalid" && m.fault != "accepts invalid payloads", m.fault == "refuses valid payloads":
		return 422, `{"reason":"no such topic"}`
	case m.fault == "performs the action in validation":
		m.effects[marker]++
	case m.fault == "records validation as done":
		m.records[key] = &actionRecord{state: "done"}
	}
	return 200, `{}`
}

func (m *actionModel) do(key, do, marker string) (int, string) {
	switch r := m.records[key]; {
	case r != nil && r.state == "undone":
		return 422, `{"refused":true,"reason":"undone"}`
	case r != nil && m.fault == "returns a new result":
		return 200, fmt.Sprint(r.result + 1)
	case r != nil && m.fault != "repeats the effect":
		return 200, fmt.Sprint(r.result)
	case do == "throw" && m.fault == "refuses after a failure":
		return 422, `{"refused":true,"reason":"failed"}`
	case do == "swallow" && m.fault == "succeeds after a hidden error":
		return 200, `1`
	case do == "throw", do == "swallow":
		return 500, `{}`
	case do == "refuse":
		if m.fault == "keeps the work of a refusal" {
			m.effects[marker]++
		}
		return 422, `{"refused":true,"reason":"sold out"}`
	}
	if m.fault == "checks before it locks" {
		m.awaitOverlap()
	}
	m.serial++
	m.records[key] = &actionRecord{state: "done", result: m.serial}
	switch m.fault {
	case "confirms without doing":
	case "doubles the effect":
		m.effects[marker] += 2
	default:
		m.effects[marker]++
	}
	return 200, fmt.Sprint(m.serial)
}

// awaitOverlap releases the lock until a second call has passed the same check.
func (m *actionModel) awaitOverlap() {
	if m.waiting++; m.waiting == 2 {
		close(m.overlap)
	}
	m.mu.Unlock()
	defer m.mu.Lock()
	<-m.overlap
}

func (m *actionModel) undo(key, marker string, hasResult bool) {
	r := m.records[key]
	switch {
	case r == nil && m.fault == "leaves no tombstone":
		return
	case r == nil && m.fault == "compensates what was not done", r != nil && m.fault == "compensates twice":
		m.effects[marker]--
	case r != nil && r.state == "done" && (hasResult || m.fault != "needs the result to undo"):
		m.effects[marker]--
	}
	m.records[key] = &actionRecord{state: "undone"}
	if r != nil && m.fault == "deletes the record in undo" {
		delete(m.records, key)
	}
}

func actionModelTarget(t *testing.T, fault string) Target {
	m := &actionModel{fault: fault, key: otherKey(), records: map[string]*actionRecord{}, effects: map[string]int{}, overlap: make(chan struct{})}
	server := httptest.NewServer(m)
	t.Cleanup(server.Close)
	return Target{
		Service: "model", BaseURL: server.URL, Key: m.key.Text(), Identity: modelIdentity,
		Action: Action{
			Name: "book", Undo: true,
			Succeed: payload("add"), Refuse: payload("refuse"), Invalid: payload("invalid"), Throw: payload("throw"), Swallow: payload("swallow"),
		},
		Effects: func(_ context.Context, marker string) (int, error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			return m.effects[marker], nil
		},
		Restart: func(context.Context) (string, error) {
			m.restart()
			return server.URL, nil
		},
		StepTimeout: time.Minute,
	}
}

func TestActionModelConforms(t *testing.T) {
	target := actionModelTarget(t, "")
	passes(t, target)
	passes(t, target) // on the same data
}

// failsActionCase reports whether the target fails the named case.
func failsActionCase(t *testing.T, target Target, name string) bool {
	t.Helper()
	s := New(&target)
	defer s.Close()
	all := s.ActionCases()
	i := slices.IndexFunc(all, func(c conformance.Case) bool { return c.Name == name })
	if i < 0 || all[i].Skip != "" {
		t.Fatalf("no applicable case is named %q", name)
	}
	return conformance.RunCase(all[i]).Failure != ""
}

// Every planted fault fails the case that states the requirement, and every case fails for some fault.
func TestActionCasesDetectFaults(t *testing.T) {
	proven := map[string]bool{}
	for _, c := range []struct{ fault, name string }{
		{"confirms without doing", "do takes effect"},
		{"repeats the effect", "a repeated do keeps the promise"},
		{"keys records by term", "a repeated do keeps the promise"},
		{"returns a new result", "a repeated do keeps the promise"},
		{"loses records at a restart", "a repeated do keeps the promise after a restart"},
		{"checks before it locks", "concurrent dos keep the promise"},
		{"ignores the branch", "branches of one transaction are separate"},
		{"keeps the work of a refusal", "a refused do has no effect"},
		{"accepts malformed payloads", "a malformed call has no effect"},
		{"compensates twice", "undo compensates once"},
		{"deletes the record in undo", "undo compensates once"},
		{"needs the result to undo", "undo does not depend on the result that it is sent"},
		{"leaves no tombstone", "undo before do leaves a tombstone"},
		{"loses tombstones at a restart", "undo before do leaves a tombstone"},
		{"compensates what was not done", "undo before do leaves a tombstone"},
		{"compensates twice", "concurrent do and undo leave no effect"},
		{"deletes records but ignores the watermark", "a call below the watermark has no effect"},
		{"loses the watermark at a restart", "a call below the watermark has no effect"},
		{"refuses forgotten calls definitely", "a call below the watermark has no effect"},
		{"performs the action in validation", "validation accepts a valid payload and changes nothing"},
		{"records validation as done", "validation accepts a valid payload and changes nothing"},
		{"refuses valid payloads", "validation accepts a valid payload and changes nothing"},
		{"accepts invalid payloads", "validation refuses an invalid payload with a reason"},
		{"refuses without a reason", "validation refuses an invalid payload with a reason"},
		{"accepts unsigned calls", "unsigned calls are rejected"},
		{"verifies only the body", "a signature covers the action and its headers"},
		{"accepts old calls", "only a do that can be undone must be recent"},
		{"rejects all old calls", "only a do that can be undone must be recent"},
		{"ignores the identity", "a call for other data has no effect"},
		{"echoes the identity only in do", "an action echoes the identity always or never"},
		{"refuses after a failure", "a failed do is no refusal"},
		{"succeeds after a hidden error", "a do that hides an SQL error reports what happened"},
		{"stores refusals after the commit", "a refusal after the commit is not stored"},
	} {
		if !failsActionCase(t, actionModelTarget(t, c.fault), c.name) {
			t.Errorf("%q passes %q", c.fault, c.name)
		}
		proven[c.name] = true
	}
	for _, c := range actionCases {
		if !proven[c.name] {
			t.Errorf("no fault fails %q", c.name)
		}
	}
}

// A weaker promise allows a repeated effect, but neither a lost one nor more than one for each attempt.
func TestAtLeastOnceAllowsRepeatedButNotLostEffects(t *testing.T) {
	weak := func(fault string) Target {
		target := actionModelTarget(t, fault)
		target.Action.Undo, target.Action.AtLeastOnce = false, true
		return target
	}
	passes(t, weak("repeats the effect"))
	for _, fault := range []string{"confirms without doing", "doubles the effect"} {
		if !failsActionCase(t, weak(fault), "a repeated do keeps the promise") {
			t.Errorf("%q passes", fault)
		}
	}
}
