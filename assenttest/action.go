package assenttest

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/participant"
)

// Action is a fake action of a Service. It responds as the test configures, takes effect once however
// often it is called, and records its requests.
type Action struct {
	t        testing.TB
	name     string
	undoable bool
	service  *Service
	key      string // its name in the service's registration

	mu       sync.Mutex
	do, undo Answer
	validate Answer // nil until the action is registered with a validation
	requests []*request
	changed  chan struct{} // closed when a request changes
}

// Request records the calls that an Action received for one operation.
type Request struct {
	Transaction string
	Payload     json.RawMessage
	Calls       int  // calls of do, including retries
	Done        bool // it took effect, even if it was undone later
	Undone      bool // it was undone after taking effect
}

type request struct {
	Request
	key          string
	busy         sync.Mutex         // serializes the calls of this request
	stop         context.CancelFunc // cancels a running do when its undo arrives; nil before the first do
	undoReceived bool               // an undo has arrived
	result       json.RawMessage
	refusal      error // a stored refusal, which is permanent
}

// Action adds an action that has an undo. Both succeed until the test sets other answers.
func (s *Service) Action(name string) *Action {
	s.t.Helper()
	return s.add(name, true)
}

// AfterCommit adds an action without an undo, which runs after the commit or serves as a check.
func (s *Service) AfterCommit(name string) *Action {
	s.t.Helper()
	return s.add(name, false)
}

func (s *Service) add(name string, undoable bool) *Action {
	s.t.Helper()
	s.registering.Lock()
	defer s.registering.Unlock()
	if _, has := s.registration.Actions[name]; has {
		s.t.Fatalf("assenttest: %s already has an action %s", s.name, name)
	}
	a := &Action{
		t:        s.t,
		name:     s.name + "/" + name,
		undoable: undoable,
		service:  s,
		key:      name,
		do:       Yes(nil),
		undo:     Yes(nil),
		changed:  make(chan struct{}),
	}
	base := s.c.serve(http.HandlerFunc(a.serve))
	at := participant.ActionEndpoints{Do: base + "/do", AnyBody: true} // as with the SDK, a result may be any JSON
	if undoable {
		at.Undo, at.Tombstone = base+"/undo", true
	}
	s.registration.Actions[name] = at
	s.c.register(s.name, s.registration)
	return a
}

// Answer sets how the action responds from now on. An action without an undo may succeed after it has
// refused, because an action that runs after the commit is retried until it succeeds.
func (a *Action) Answer(answer Answer) { a.change(func() { a.do = answer }) }

// AnswerUndo sets how the undo responds. The answer receives the action's payload. The coordinator retries
// after any error.
func (a *Action) AnswerUndo(answer Answer) { a.change(func() { a.undo = answer }) }

// AnswerValidate registers a validation for the action, and sets how it responds from now on. The coordinator
// calls it before the decision whenever the action is to run after the commit. A refusal, such as No, aborts
// the transaction. Any other error, or no response within a second, lets it proceed. Validations do not appear
// in Requests.
func (a *Action) AnswerValidate(answer Answer) {
	a.t.Helper()
	a.change(func() { a.validate = answer })
	s := a.service
	s.registering.Lock()
	defer s.registering.Unlock()
	if at := s.registration.Actions[a.key]; at.Validate == "" {
		at.Validate = strings.TrimSuffix(at.Do, "/do") + "/validate"
		s.registration.Actions[a.key] = at
		s.c.register(s.name, s.registration)
	}
}

// Requests returns the requests so far, in order of first arrival.
func (a *Action) Requests() []Request {
	list, _ := a.matching(func(Request) bool { return true })
	return list
}

// Done waits until the action has taken effect at least n times, and returns those requests.
func (a *Action) Done(n int) []Request {
	a.t.Helper()
	return a.await("done", n, func(r Request) bool { return r.Done })
}

// Undone is like Done, for requests that were undone.
func (a *Action) Undone(n int) []Request {
	a.t.Helper()
	return a.await("undone", n, func(r Request) bool { return r.Undone })
}

func (a *Action) await(what string, n int, is func(Request) bool) []Request {
	a.t.Helper()
	timeout := time.After(waitTimeout)
	for {
		list, changed := a.matching(is)
		if len(list) >= n {
			return list
		}
		select {
		case <-changed:
		case <-timeout:
			a.t.Fatalf("assenttest: %s has %s %d of its %d requests, want %d", a.name, what, len(list), len(a.Requests()), n)
		}
	}
}

func (a *Action) matching(is func(Request) bool) (list []Request, changed chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.requests {
		if is(r.Request) {
			list = append(list, r.Request)
		}
	}
	return list, a.changed
}

func (a *Action) change(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
	close(a.changed)
	a.changed = make(chan struct{})
}

func (a *Action) serve(w http.ResponseWriter, call *http.Request) {
	body, err := io.ReadAll(call.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var result json.RawMessage
	// A refusal after the commit does not count, so storing it would block the action permanently.
	stores := a.undoable && call.URL.Path == "/do" && call.Header.Get("Assent-When") != "after_commit"
	switch call.URL.Path {
	case "/do":
		result, err = a.perform(call.Context(), a.requestOf(call.Header), body, stores)
	case "/validate":
		err = a.check(call.Context(), body)
	default:
		err = a.revert(call.Context(), a.requestOf(call.Header))
	}
	w.Header().Set("Content-Type", "application/json")
	switch _, no := refused(err); {
	case no:
		w.WriteHeader(http.StatusUnprocessableEntity)
		body := map[string]any{"reason": err.Error()}
		if code := refusal.CodeOf(err); code != "" {
			body["code"] = code
		}
		if stores {
			body["refused"] = true
		}
		_ = json.NewEncoder(w).Encode(body) //nolint:errchkjson // the coordinator retries if the response is lost
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	default:
		_, _ = w.Write(result)
	}
}

// requestOf returns the request that a call belongs to, creating it if necessary.
func (a *Action) requestOf(h http.Header) *request {
	a.mu.Lock()
	defer a.mu.Unlock()
	key := path.Dir(h.Get("Idempotency-Key"))
	if i := slices.IndexFunc(a.requests, func(r *request) bool { return r.key == key }); i >= 0 {
		return a.requests[i]
	}
	r := &request{key: key, Request: Request{Transaction: h.Get("Assent-Transaction")}}
	a.requests = append(a.requests, r)
	return r
}

func (a *Action) perform(ctx context.Context, r *request, payload json.RawMessage, stores bool) (json.RawMessage, error) {
	r.busy.Lock()
	defer r.busy.Unlock()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var answer Answer
	a.change(func() {
		r.Calls++
		r.Payload, r.stop, answer = payload, stop, a.do
		if r.undoReceived {
			answer = No("its undo arrived first")
		}
	})
	if r.Done || r.refusal != nil {
		return r.result, r.refusal
	}
	result, err := answer(ctx, payload)
	if _, no := refused(err); no && stores {
		r.refusal = err
	}
	if err != nil && !errors.Is(err, participant.ReadOnly) {
		return nil, err
	}
	if r.result, err = json.Marshal(result); err != nil {
		return nil, err
	}
	a.change(func() { r.Done = true })
	return r.result, nil
}

func (a *Action) check(ctx context.Context, payload json.RawMessage) error {
	a.mu.Lock()
	answer := a.validate
	a.mu.Unlock()
	if _, err := answer(ctx, payload); !errors.Is(err, participant.ReadOnly) {
		return err
	}
	return nil
}

func (a *Action) revert(ctx context.Context, r *request) error {
	var answer Answer
	a.change(func() {
		r.undoReceived, answer = true, a.undo
		if r.stop != nil {
			r.stop()
		}
	})
	r.busy.Lock()
	defer r.busy.Unlock()
	if !r.Done || r.Undone {
		return nil
	}
	if _, err := answer(ctx, r.Payload); err != nil {
		return err
	}
	a.change(func() { r.Undone = true })
	return nil
}
