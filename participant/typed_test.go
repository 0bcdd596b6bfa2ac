package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

type stay struct {
	Room   string
	Nights []int
}

func readerOf[P any](op participant.Operation) func(*participant.Config) {
	op.ReadOnly = true
	op = op.WithPrepare(func(context.Context, *sql.Tx, participant.Request, P) (any, error) { return nil, nil })
	return func(c *participant.Config) {
		c.Handler, c.Operations = nil, map[string]participant.Operation{"read": op}
	}
}

func withCharge(a participant.ExternalAction, limits participant.Limits) func(*participant.Config) {
	return func(c *participant.Config) {
		c.Service, c.ExternalActions, c.Limits = "hotel", map[string]participant.ExternalAction{"charge": a}, limits
	}
}

func TestParamsAreDerivedOnlyForLocks(t *testing.T) {
	own := map[string]string{"room": "uuid", "guest": "string?"}
	op := participant.Operation{Params: own, Locks: []participant.LockTemplate{{Key: "room/{room}/{nights}"}}}
	p := start(t, openLedger(t, ledgerFile(t)), readerOf[struct {
		stay
		Cents int
	}](op))
	want := map[string]string{"room": "uuid", "guest": "string?", "nights": "integer[]"}
	if got := p.Registration("http://hotel").Operations["read"].Params; !maps.Equal(got, want) || len(own) != 2 {
		t.Errorf("the parameters are %v, want %v; the program's map is now %v", got, want, own)
	}
}

func TestNewRejectsUnusableTypes(t *testing.T) {
	for want, configure := range map[string]func(*participant.Config){
		"declare it in Params": readerOf[stay](participant.Operation{Locks: []participant.LockTemplate{{Key: "guest/{guest}"}}}),
		"no exported fields":   readerOf[struct{ Lines []struct{ sku string } }](participant.Operation{}),
	} {
		cfg := participant.Config{Service: "hotel", DB: openLedger(t, ledgerFile(t)), Dialect: participant.SQLite()}
		configure(&cfg)
		if _, err := participant.New(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

// The database may make a handler run again, and a program may wrap it.
func TestEachRunOfAHandlerGetsItsOwnPayload(t *testing.T) {
	a := participant.Action{}.WithDo(func(_ context.Context, _ *sql.Tx, s stay) (int, error) {
		s.Nights[0]++
		return s.Nights[0], nil
	})
	do := a.Do
	a.Do = func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (json.RawMessage, error) {
		other, _ := do(ctx, tx, json.RawMessage(`{"room":"b","nights":[7]}`))
		first, _ := do(ctx, tx, payload)
		second, err := do(ctx, tx, payload)
		return fmt.Appendf(nil, "[%s,%s,%s]", other, first, second), err
	}
	p := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) {
		c.Service, c.Actions = "hotel", map[string]participant.Action{"book": a}
	})
	if got := act(t, p.Handler(), id(1000), "book/do", `{"room":"a","nights":[1]}`, http.StatusOK); got != "[8,2,2]" {
		t.Errorf("the results are %s, want [8,2,2]", got)
	}
}

func TestUndoWaitsForAResultThatItCanDecode(t *testing.T) {
	type receipt struct{ ID string }
	refunded := ""
	a := participant.ExternalAction{}.WithDo(func(context.Context, participant.ExternalCall, int) (any, error) { return nil, nil }).
		WithUndo(func(_ context.Context, _ participant.ExternalCall, _ int, r receipt) error {
			refunded += "<" + r.ID + ">"
			return nil
		})
	h := start(t, openLedger(t, ledgerFile(t)), withCharge(a, participant.Limits{})).Handler()
	for _, body := range []string{`{"payload":1}`, `{"payload":1,"result":{"charge":"ch_1"}}`} {
		if got := act(t, h, id(1000), "charge/undo", body, http.StatusInternalServerError); !strings.Contains(got, "requires 'ID'") {
			t.Errorf("%s gets %s, which lacks the reason", body, got)
		}
	}
	act(t, h, id(1000), "charge/undo", `{"payload":1,"result":{"id":"ch_1","fee":3}}`, http.StatusOK)
	if refunded != "<ch_1>" {
		t.Errorf("the refunds are %s, want only ch_1", refunded)
	}
}

func TestCallOfAnExternalActionLastsForItsTimeout(t *testing.T) {
	for _, c := range []struct{ timeout, callTimeout, want time.Duration }{
		{0, 0, 35 * time.Second},
		{0, 20 * time.Second, 20 * time.Second},
		{time.Minute, time.Second, time.Minute},
	} {
		var until time.Time
		a := participant.ExternalAction{Timeout: c.timeout, Do: func(ctx context.Context, _ participant.ExternalCall) (json.RawMessage, error) {
			until, _ = ctx.Deadline()
			return nil, nil
		}}
		p := start(t, openLedger(t, ledgerFile(t)), withCharge(a, participant.Limits{CallTimeout: c.callTimeout}))
		before := time.Now()
		act(t, p.Handler(), id(1000), "charge/do", `1`, http.StatusOK)
		registered := p.Registration("http://pay").Actions["charge"].Timeout
		if registered != c.want.String() || until.Before(before.Add(c.want)) || until.After(time.Now().Add(c.want)) {
			t.Errorf("%+v: %s is registered, and the call may take %v", c, registered, until.Sub(before))
		}
	}
}

func TestSlowChargesLeaveRoomForOtherCalls(t *testing.T) {
	entered, done := make(chan struct{}), make(chan struct{})
	a := participant.ExternalAction{Do: func(context.Context, participant.ExternalCall) (json.RawMessage, error) {
		entered <- struct{}{}
		<-done
		return nil, nil
	}}
	h := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) {
		withCharge(a, participant.Limits{MaxInFlight: 1})(c)
		c.Handler = handler{}
	}).Handler()
	defer close(done)
	for range 2 { // an undoable action and a message
		rejected := make(chan int, 1)
		go func() { rejected <- ask(h, id(1000), "charge/do", `1`).Code }()
		select {
		case <-entered:
		case status := <-rejected:
			t.Fatalf("a charge got the status %d", status)
		}
	}
	act(t, h, id(1000), "charge/do", `1`, http.StatusServiceUnavailable)
	for _, phase := range []string{"prepare", "commit"} {
		if w := post(t, h, "/"+phase, strings.Replace(callBody(1, phase, oddOperations), "ledger", "hotel", 1)); w.Code != http.StatusOK {
			t.Errorf("%s: %d %s", phase, w.Code, w.Body)
		}
	}
}

func TestServeReportsWhyItCannotServe(t *testing.T) {
	coordinator := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, `{"details":[{"reason":"IDENTITY_MISMATCH"}]}`)
	}))
	defer coordinator.Close()
	nodes := testkit.Value(discovery.New(discovery.Config{Endpoints: []string{coordinator.URL}, Static: true}))(t)
	defer nodes.Close()
	p := start(t, openLedger(t, ledgerFile(t)), with(handler{}))
	listen := func() net.Listener { return testkit.Value(net.Listen("tcp", "127.0.0.1:0"))(t) }

	if err := p.Serve(t.Context(), listen(), participant.ServeConfig{Nodes: nodes}); !errors.Is(err, participant.ErrIdentity) {
		t.Errorf("after a rejection: %v", err)
	}
	closed := listen()
	testkit.NoError(t, closed.Close())
	if err := p.Serve(t.Context(), closed, participant.ServeConfig{Nodes: nodes}); !errors.Is(err, net.ErrClosed) {
		t.Errorf("with a closed listener: %v", err)
	}
	if err := p.Serve(t.Context(), onAllInterfaces{listen()}, participant.ServeConfig{Nodes: nodes}); !strings.Contains(fmt.Sprint(err), "ServeConfig.URL") {
		t.Errorf("without an address to register: %v", err)
	}
}

type onAllInterfaces struct{ net.Listener }

func (onAllInterfaces) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6unspecified, Port: 8080} }

func TestCheckPendingPagesSkipsEndedTransactionsAndNeedsPayloads(t *testing.T) {
	data := `"payloads":[1]`
	coordinator := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path + r.URL.Query().Get("page_token") {
		case "/v1/transactions":
			fmt.Fprint(w, `{"transactions":[{"id":"gone"}],"next_page_token":"2"}`)
		case "/v1/transactions2":
			fmt.Fprint(w, `{"transactions":[{"id":"open"}]}`)
		case "/v1/transactions/open":
			fmt.Fprintf(w, `{"state":"committed","branches":[{"id":"1","service":"pay","action":"mail","when":"after_commit","state":"acting",%s}]}`, data)
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"details":[{"reason":"NOT_FOUND"}]}`)
		}
	}))
	defer coordinator.Close()
	nodes := testkit.Value(discovery.New(discovery.Config{Endpoints: []string{coordinator.URL}, Static: true}))(t)
	defer nodes.Close()
	got, err := participant.CheckPending(t.Context(), nodes, participant.Config{Service: "pay"})
	if len(got) != 1 || got[0] != "open/1: this version lacks the do of mail" {
		t.Errorf("got %q, %v; want the one message", got, err)
	}
	data = `"results_omitted":true`
	if got, err := participant.CheckPending(t.Context(), nodes, participant.Config{Service: "pay"}); !strings.Contains(fmt.Sprint(err), "read-data") {
		t.Errorf("with hidden payloads: %q, %v", got, err)
	}
}

func TestAStructIsCheckedEvenIfItIsOpen(t *testing.T) {
	type open struct {
		Room   string
		Others map[string]any `json:",embed"`
	}
	for want, a := range map[string]participant.ExternalAction{"checked": chargeOf[open](), "": chargeOf[map[string]any]()} {
		h := start(t, openLedger(t, ledgerFile(t)), withCharge(a, participant.Limits{})).Handler()
		w := ask(h, id(1000), "charge/do", `{"room":"a","view":1}`, "Assent-On-Misfit", "decline")
		if w.Code != http.StatusOK || w.Header().Get("Assent-Fields") != want || w.Header().Get("Assent-Dropped-Fields") != "" {
			t.Errorf("got %d with %v, want 200 with Assent-Fields %q and no dropped fields", w.Code, w.Header(), want)
		}
	}
}

func chargeOf[P any]() participant.ExternalAction {
	return participant.ExternalAction{}.WithDo(func(context.Context, participant.ExternalCall, P) (any, error) { return nil, nil })
}
