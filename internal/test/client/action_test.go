package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
)

// recorder is a fake coordinator that accepts and records every request.
type recorder struct {
	mu    sync.Mutex
	asked []string // the path after the id, and the body without the id
}

func (r *recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if req.Method != http.MethodPost { // a discovery request
		w.WriteHeader(http.StatusNotFound)
		return w.Result(), nil
	}
	raw, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	var body map[string]json.RawMessage
	if err := json.Unmarshal(raw, &body); len(raw) > 0 && err != nil {
		return nil, err
	}
	var id string
	_ = json.Unmarshal(body["id"], &id) // absent if the id is in the path
	path := strings.TrimPrefix(req.URL.Path, "/v1/transactions")
	if id == "" {
		id, path, _ = strings.Cut(strings.TrimPrefix(path, "/"), "/")
	}
	delete(body, "id")
	delete(body, "idle_timeout")
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	r.asked = append(r.asked, path+" "+string(text))
	r.mu.Unlock()
	switch path {
	case "operations":
		_, _ = fmt.Fprintf(w, `{"transaction":{"id":%q,"state":"active","branches":[]},"results":[{"room":12}]}`, id)
	case ":begin":
		_, _ = fmt.Fprintf(w, `{"id":%q,"state":"active","branches":[]}`, id)
	case "rollback":
		_, _ = fmt.Fprintf(w, `{"id":%q,"state":"aborted","branches":[]}`, id)
	default:
		_, _ = fmt.Fprintf(w, `{"id":%q,"state":"committed","branches":[{"id":"1","service":"hotel","action":"book","when":"before_commit","state":"done","result":{"room":12}}]}`, id)
	}
	return w.Result(), nil
}

func (r *recorder) expect(t *testing.T, want ...string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(r.asked, want) {
		t.Errorf("requests:\n%s\nwant:\n%s", strings.Join(r.asked, "\n"), strings.Join(want, "\n"))
	}
}

// The request must distinguish omitted fields from empty ones.
func TestSubmitDistinguishesOmittedAndEmptyActionFields(t *testing.T) {
	r := &recorder{}
	got, err := client(t, "http://coordinator", r).Submit(t.Context(), assent.Submission{Operations: []assent.Operation{
		{Service: "hotel", Action: "book", Payload: 1, Name: "room", Attempts: 3},
		{Service: "hotel", Action: "book", Payload: 2, After: []string{}},
		{Service: "bank", Payload: 3, After: []string{"room"}},
		{Service: "hotel", Action: "book", Payload: 4, When: assent.AfterCommit, Delay: 90 * time.Second},
	}})
	if err != nil {
		t.Fatal(err)
	}
	if b := got.Branches[0]; b.Action != "book" || b.When != "before_commit" || string(b.RawResult) != `{"room":12}` {
		t.Errorf("the response was decoded as %+v", b)
	}
	r.expect(t, ` {"operations":[`+
		`{"service":"hotel","payload":1,"action":"book","name":"room","attempts":3},`+
		`{"service":"hotel","payload":2,"action":"book","after":[]},`+
		`{"service":"bank","payload":3,"after":["room"]},`+
		`{"service":"hotel","payload":4,"action":"book","when":"after_commit","delay":"1m30s"}]}`)
}

// One action runs immediately, and the other after the commit.
func TestRunSendsImmediateAndAfterCommitActions(t *testing.T) {
	r := &recorder{}
	err := client(t, "http://coordinator", r).Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		room, err := tx.Act(ctx, "hotel", "book", 1, assent.Exclusive("rooms/12"))
		if err != nil || string(room) != `{"room":12}` {
			t.Errorf("booked %s: %v", room, err)
		}
		both := assent.StepOperation{Operation: assent.Operation{Service: "hotel", Action: "book", When: assent.AfterCommit}, Now: true}
		if _, err := tx.Do(ctx, both); err == nil {
			t.Error("an action was accepted as both immediate and after-commit")
		}
		return tx.AfterCommit(ctx, "hotel", "mail", 2)
	})
	if err != nil {
		t.Fatal(err)
	}
	r.expect(t, `:begin {}`,
		`operations {"operations":[{"service":"hotel","payload":1,"locks":[{"key":"rooms/12","mode":"exclusive"}],"action":"book","when":"now"}],"step":1}`,
		`operations {"operations":[{"service":"hotel","payload":2,"action":"mail","when":"after_commit"}],"step":3}`,
		`commit {}`)
}

// Once the function may have committed a local transaction, the client must not roll back. The
// coordinator determines the outcome by calling the check.
func TestClientLeavesOutcomeToCheck(t *testing.T) {
	broken := errors.New("the connection broke at the commit")
	for name, c := range map[string]struct {
		f        func(end context.CancelFunc) error
		reported func(error) bool
	}{
		"error": {
			func(context.CancelFunc) error { return broken },
			func(err error) bool { return errors.Is(err, broken) },
		},
		"too late": {
			func(end context.CancelFunc) error { end(); return nil },
			func(err error) bool {
				var u *assent.UnknownOutcomeError
				return errors.As(err, &u) && !u.Committed && errors.Is(err, context.Canceled)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, end := context.WithCancel(t.Context())
			defer end()
			r := &recorder{}
			err := client(t, "http://coordinator", r).Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
				if err := tx.AfterCommit(ctx, "hotel", "mail", 1); err != nil {
					return err
				}
				return c.f(end)
			}, assent.WithCheck("shop", "ordered", "order 1"))
			if !c.reported(err) {
				t.Errorf("unexpected result: %v", err)
			}
			r.expect(t, `:begin {"check":{"service":"shop","action":"ordered","payload":"order 1"}}`,
				`operations {"operations":[{"service":"hotel","payload":1,"action":"mail","when":"after_commit"}],"step":1}`)
		})
	}
}
