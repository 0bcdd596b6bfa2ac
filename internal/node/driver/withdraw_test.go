package driver_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// narrowService allows one concurrent call for each kind of action. A call with the payload "block" occupies that slot
// until the test releases it.
type narrowService struct {
	*system
	release func()
	mu      sync.Mutex
	got     []string // path and payload
}

func startNarrowService(t *testing.T) *narrowService {
	released := make(chan struct{})
	n := &narrowService{system: start(t, nil), release: sync.OnceFunc(func() { close(released) })}
	srv := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		n.mu.Lock()
		n.got = append(n.got, r.URL.Path+" "+string(body))
		n.mu.Unlock()
		if string(body) == `"block"` {
			<-released
		}
	}))
	t.Cleanup(srv.Close)
	t.Cleanup(n.release)
	if _, err := n.driver.PutService(t.Context(), wire.ServiceSpec{Name: "shop", MaxInFlight: 1, Actions: []wire.Action{
		{Name: "book", DoURL: srv.URL + "/book", UndoURL: srv.URL + "/cancel"}, {Name: "mail", DoURL: srv.URL + "/mail"},
	}}); err != nil {
		t.Fatal(err)
	}
	return n
}

// call submits an action, and returns when the shard has handed its call to the queue.
func (n *narrowService) call(action, payload string) string {
	n.t.Helper()
	id := n.submit(wire.Submission{Wait: wire.WaitNone, Operations: []wire.Operation{{Service: "shop", Action: action, Payload: []byte(`"` + payload + `"`)}}}).ID
	n.await(id, "acting")
	if payload == "block" { // wait until the call has the slot, or a later call could overtake it
		testkit.Await(n.t, "the slot is occupied", func() bool {
			n.mu.Lock()
			defer n.mu.Unlock()
			return slices.Contains(n.got, "/"+action+` "block"`)
		})
	}
	return id
}

func (n *narrowService) await(id string, state wire.BranchState) {
	n.t.Helper()
	testkit.Await(n.t, "the action is "+string(state), func() bool {
		t, err := n.driver.Transaction(n.t.Context(), id)
		return err == nil && t.Branches[0].State == state
	})
}

// expectCalls frees the slot, and checks what the service gets before one more call of an action.
func (n *narrowService) expectCalls(action string, want ...string) {
	n.t.Helper()
	last := n.call(action, "last")
	n.release()
	n.await(last, "done")
	n.mu.Lock()
	defer n.mu.Unlock()
	if want = append(want, "/"+action+` "last"`); !slices.Equal(n.got, want) {
		n.t.Errorf("the service got %q, want %q", n.got, want)
	}
}

func TestDroppedMessageInQueueIsNotSent(t *testing.T) {
	n := startNarrowService(t)
	n.call("mail", "block")
	dropped := n.call("mail", "dropped")
	n.call("mail", "kept")
	n.must(n.driver.Settle(t.Context(), dropped, "1", wire.Settlement{Outcome: "undone", Reason: "cancelled", Force: true}))
	n.expectCalls("mail", `/mail "block"`, `/mail "kept"`)
}

func TestSettledUndoInQueueIsNotSent(t *testing.T) {
	n := startNarrowService(t)
	id := n.begin(wire.BeginRequest{}).ID
	n.step(id, 1, wire.StepOperation{Now: true, Operation: wire.Operation{Service: "shop", Action: "book", Payload: []byte(`"room"`)}})
	n.call("book", "block")
	n.must(n.driver.Rollback(t.Context(), id))
	n.await(id, "undoing")
	n.must(n.driver.Settle(t.Context(), id, "1", wire.Settlement{Outcome: "undone", Reason: "refunded manually", Force: true}))
	n.expectCalls("book", `/book "room"`, `/book "block"`)
}

// A former leader must discard its queued calls. Otherwise it could send a message that an operator has dropped at the
// new leader.
func TestFormerLeaderSendsNoQueuedAction(t *testing.T) {
	n := startNarrowService(t)
	n.call("mail", "block")
	id := n.call("mail", "once")
	if err := n.driver.StepDown(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.await(id, "acting")
	n.expectCalls("mail", `/mail "block"`, `/mail "block"`, `/mail "once"`)
}
