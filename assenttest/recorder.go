package assenttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/internal/sdk/unconfirmed"
	"github.com/assent-tx/assent/participant"
)

// Recorder lets a unit test call Commit, RunLocal, ReserveFirst, Submit and Outcome without a coordinator or an agent. The
// local transaction really commits or rolls back, but the operations are only recorded. To test anything else, use Start.
type Recorder struct {
	Client *assent.Client // pass it to the code under test

	mu        sync.Mutex
	answers   map[string]Answer
	byID      map[string]*recorded
	byKey     map[string]*recorded // the latest attempt
	committed []assent.Submission
}

// recorded is a transaction, in the form of the response to its submission.
type recorded struct {
	assent.Transaction
	Mark map[string]string `json:"mark,omitempty"`

	submission assent.Submission
}

// NewRecorder returns a Recorder whose services accept every operation. It contacts nothing.
func NewRecorder(t testing.TB) *Recorder {
	t.Helper()
	r := &Recorder{answers: map[string]Answer{}, byID: map[string]*recorded{}, byKey: map[string]*recorded{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/transactions", r.submit)
	mux.HandleFunc("POST /v1/transactions/{id}/commit", r.end)
	mux.HandleFunc("POST /v1/transactions/{id}/rollback", r.end)
	mux.HandleFunc("GET /v1/transactions:outcome", r.outcome)
	mux.HandleFunc("/", func(w http.ResponseWriter, q *http.Request) {
		reject(w, http.StatusNotFound, assent.ReasonNotFound, "a Recorder does not serve "+q.URL.Path+": use assenttest.Start")
	})
	transport := &http.Client{Transport: inProcess{mux}}
	client, err := assent.New(assent.Config{Endpoints: []string{"http://recorder.invalid"}, HTTPClient: transport})
	if err != nil {
		t.Fatalf("assenttest: %v", err)
	}
	t.Cleanup(client.Close)
	r.Client = client
	return r
}

// Answer sets the result of a service's operations and actions, such as Yes(result) or No(reason). Any error refuses,
// and nothing is retried.
func (r *Recorder) Answer(service string, answer Answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answers[service] = answer
}

// Submissions returns the submissions that have committed, in order. Each payload is a json.RawMessage.
func (r *Recorder) Submissions() []assent.Submission {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.committed)
}

func (r *Recorder) submit(w http.ResponseWriter, q *http.Request) {
	t, local, err := decodeSubmission(q)
	if err != nil {
		reject(w, http.StatusBadRequest, "INVALID_FIELD", err.Error())
		return
	}
	if !r.begin(w, t) {
		return
	}
	branches, abort := r.vote(q.Context(), t.submission.Operations)
	r.mu.Lock()
	defer r.mu.Unlock()
	t.Branches = branches
	if abort != nil || !local {
		r.decide(t, abort)
	} else {
		t.Mark = map[string]string{"sql": "SELECT 1"}
	}
	respond(w, http.StatusOK, t)
}

// begin stores a new transaction, or responds from an earlier one with its id or key.
func (r *Recorder) begin(w http.ResponseWriter, t *recorded) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	earlier := r.byID[t.ID]
	if holder := r.byKey[t.IdempotencyKey]; earlier == nil && holder != nil && !holder.Aborted() {
		earlier = holder
	}
	switch {
	case earlier == nil:
		r.byID[t.ID] = t
		if t.IdempotencyKey != "" {
			r.byKey[t.IdempotencyKey] = t
		}
	case earlier.ID != t.ID && !sameOperations(earlier.submission, t.submission):
		reject(w, http.StatusConflict, assent.ReasonIdempotencyKeyConflict, "this idempotency key has different operations")
	case earlier.ID != t.ID && !earlier.Committed():
		rejectOpenKey(w)
	default:
		replay := *earlier
		replay.Replayed = true
		respond(w, http.StatusOK, replay)
	}
	return earlier == nil
}

// vote returns the branches as the coordinator groups them: one for each action, and one for each service's other work.
func (r *Recorder) vote(ctx context.Context, operations []assent.Operation) (branches []assent.Branch, _ *assent.Abort) {
	for n, op := range operations {
		result, err := r.call(ctx, op)
		if err != nil {
			return branches, abortFor(op, operations[:n], err)
		}
		if op.Action != "" {
			branches = append(branches, assent.Branch{Service: op.Service, Action: op.Action, RawResult: result})
			continue
		}
		i := slices.IndexFunc(branches, func(b assent.Branch) bool { return b.Service == op.Service && b.Action == "" })
		if i < 0 {
			i = len(branches)
			branches = append(branches, assent.Branch{Service: op.Service})
		}
		branches[i].RawResults = append(branches[i].RawResults, result)
	}
	return branches, nil
}

func (r *Recorder) call(ctx context.Context, op assent.Operation) (json.RawMessage, error) {
	r.mu.Lock()
	answer := r.answers[op.Service]
	r.mu.Unlock()
	if answer == nil {
		answer = Yes(nil)
	}
	payload, _ := op.Payload.(json.RawMessage)
	result, err := answer(ctx, payload)
	if err != nil && !errors.Is(err, participant.ReadOnly) {
		return nil, err
	}
	return json.Marshal(result)
}

func abortFor(op assent.Operation, earlier []assent.Operation, err error) *assent.Abort {
	abort := &assent.Abort{Reason: assent.ReasonVotedNo, Service: op.Service, Message: err.Error(), Code: refusal.CodeOf(err)}
	abort.Retry, _ = refused(err)
	if op.Action != "" {
		abort.Reason = assent.ReasonActionRefused
	}
	if !abort.Retry {
		abort.Position = new(0)
		for _, other := range earlier {
			if other.Service == op.Service && (other.Action == "") == (op.Action == "") {
				*abort.Position++
			}
		}
	}
	return abort
}

// end serves a commit or a rollback request.
func (r *Recorder) end(w http.ResponseWriter, q *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := r.byID[q.PathValue("id")]
	switch {
	case t == nil:
		reject(w, http.StatusNotFound, assent.ReasonNotFound, "the Recorder has no such transaction")
		return
	case strings.HasSuffix(q.URL.Path, "/rollback"), unconfirmed.Is(q.Context()):
		r.decide(t, &assent.Abort{Reason: assent.ReasonCheckRefused, Message: "the local transaction did not commit"})
	default:
		r.decide(t, nil)
	}
	respond(w, http.StatusOK, t)
}

// decide commits t if abort is nil. It has no effect on a decided transaction.
func (r *Recorder) decide(t *recorded, abort *assent.Abort) {
	if t.Committed() || t.Aborted() {
		return
	}
	t.State, t.Abort, t.Mark = "aborted", abort, nil
	if abort == nil {
		t.State = "committed"
		r.committed = append(r.committed, t.submission)
	}
}

func (r *Recorder) outcome(w http.ResponseWriter, q *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	outcome := assent.KeyOutcome{State: assent.KeyNoRecord, KnownSince: time.Unix(0, 0)}
	switch t := r.byKey[q.URL.Query().Get("idempotency_key")]; {
	case t == nil:
	case t.Committed():
		outcome.State, outcome.Transaction = assent.KeyCommitted, &t.Transaction
	case t.Aborted():
		outcome.State, outcome.Transaction = assent.KeyAborted, &t.Transaction
	default:
		rejectOpenKey(w)
		return
	}
	respond(w, http.StatusOK, outcome)
}

// decodeSubmission also reports whether the submission has decided_by.
func decodeSubmission(q *http.Request) (t *recorded, local bool, _ error) {
	var body struct {
		ID         string `json:"id"`
		Operations []struct {
			assent.Operation
			Payload json.RawMessage `json:"payload"`
			Delay   string          `json:"delay"`
		} `json:"operations"`
		Labels    map[string]string `json:"labels"`
		Key       *string           `json:"idempotency_key"`
		Timeout   string            `json:"timeout"`
		DecidedBy json.RawMessage   `json:"decided_by"`
	}
	if err := json.NewDecoder(q.Body).Decode(&body); err != nil {
		return nil, false, fmt.Errorf("decode the submission: %w", err)
	}
	if len(body.Operations) == 0 && (body.DecidedBy == nil || body.Key == nil) {
		return nil, false, errors.New("the transaction has no operations")
	}
	t = &recorded{submission: assent.Submission{ID: body.ID, Labels: body.Labels, IdempotencyKey: body.Key}}
	t.ID, t.State, t.Labels = body.ID, "preparing", body.Labels
	if body.Key != nil {
		t.IdempotencyKey = *body.Key
	}
	t.submission.Timeout, _ = time.ParseDuration(body.Timeout) // 0 if it is absent
	for _, op := range body.Operations {
		op.Operation.Payload = op.Payload
		op.Operation.Delay, _ = time.ParseDuration(op.Delay) // likewise
		t.submission.Operations = append(t.submission.Operations, op.Operation)
	}
	return t, body.DecidedBy != nil, nil
}

func sameOperations(a, b assent.Submission) bool {
	return reflect.DeepEqual(a.Operations, b.Operations)
}

// rejectOpenKey makes the client retry.
func rejectOpenKey(w http.ResponseWriter) {
	reject(w, http.StatusConflict, assent.ReasonIdempotencyKeyInUse, "a transaction with this idempotency key is still open")
}

func reject(w http.ResponseWriter, status int, reason, message string) {
	info := map[string]string{"reason": reason}
	respond(w, status, map[string]any{"message": message, "details": []any{info}})
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) //nolint:errchkjson // it is written to memory
}

// inProcess is a transport that calls a handler.
type inProcess struct{ http.Handler }

// RoundTrip implements http.RoundTripper.
func (h inProcess) RoundTrip(q *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, q.Clone(q.Context()))
	return w.Result(), nil
}
