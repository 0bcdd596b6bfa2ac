package assenttest_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

type oldBill struct {
	Account int `json:"account"`
	Cents   int `json:"cents"`
}

type newBill struct {
	oldBill
	Discount int `json:"discount,omitzero"`
}

// billing returns a service whose operation bill locks its account, and returns the payload as it has understood it.
func billing[P any](db *sql.DB) participant.Config {
	bill := participant.Operation{ReadOnly: true, Locks: []participant.LockTemplate{{Key: "account/{account}"}}}.
		WithPrepare(func(_ context.Context, _ *sql.Tx, _ participant.Request, p P) (P, error) { return p, nil })
	return participant.Config{Service: "billing", DB: db, Dialect: participant.SQLite(), Operations: map[string]participant.Operation{"bill": bill}}
}

// mustBill commits a bill, and checks that no field is lost and that only its account is locked.
func mustBill(t *testing.T, c *assenttest.Coordinator, fields string) {
	t.Helper()
	got := testkit.Value(c.Client.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{
		{Service: "billing", Payload: json.RawMessage(`{"op":"bill",` + fields + `}`)},
	}}))(t)
	if result := string(got.Branches[0].RawResults[0]); result != "{"+fields+"}" {
		t.Errorf("the result is %s, want the fields %s", result, fields)
	}
	if keys := testkit.Value(c.Client.Get(t.Context(), got.ID))(t).Keys; len(keys) != 1 || keys[0].Key != "account/7" {
		t.Errorf("the keys are %+v, want only account/7", keys)
	}
}

func TestNewFieldAndOperationLoseNothingAndLockOnlyTheirKeys(t *testing.T) {
	t.Parallel()
	c, db := assenttest.Start(t), assenttest.SQLite(t, "")
	c.Serve(billing[oldBill](db))
	next := billing[newBill](db)
	next.Operations["quote"] = next.Operations["bill"]
	c.Serve(next)
	for range 8 {
		mustBill(t, c, `"account":7,"cents":30,"discount":5`)
	}
}

func TestTypedHandlerJoinsARawOneWithMoreParams(t *testing.T) {
	t.Parallel()
	c, db := assenttest.Start(t), assenttest.SQLite(t, "")
	raw := billing[oldBill](db)
	typed := raw.Operations["bill"]
	raw.Operations["bill"] = participant.Operation{
		ReadOnly: true, Locks: typed.Locks, Prepare: typed.Prepare, Params: map[string]string{"account": "integer", "cents": "integer"},
	}
	c.Serve(raw)
	c.Serve(billing[oldBill](db))
	mustBill(t, c, `"account":7,"cents":30`)
}

func TestServeDeregistersAndThenDeliversARunningCharge(t *testing.T) {
	c, db := assenttest.Start(t), assenttest.SQLite(t, "")
	t.Setenv("ASSENT_ENDPOINTS", c.URL)
	var attempts atomic.Int32
	charging, charged := make(chan struct{}), make(chan struct{})
	slow := participant.ExternalAction{}.WithUndo(refund).WithDo(func(ctx context.Context, _ participant.ExternalCall, _ Charge) (string, error) {
		if attempts.Add(1) == 1 {
			close(charging)
		}
		select {
		case <-charged:
			return "ch_1", nil
		case <-ctx.Done():
			return "", ctx.Err()
		}
	})
	cfg := participant.Config{
		Service: "pay", DB: db, Dialect: participant.SQLite(), ExternalActions: map[string]participant.ExternalAction{"charge": slow},
	}
	p := testkit.Value(participant.New(t.Context(), cfg))(t)
	defer p.Close()
	listener := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))(t)
	isRegistered := func() bool {
		_, service := testkit.Send(t.Context(), t, "GET", c.URL+"/v1/services/pay", "")
		return strings.Contains(service, listener.Addr().String())
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	served, submitted := make(chan error, 1), make(chan error, 1)
	go func() { served <- p.Serve(ctx, listener, participant.ServeConfig{}) }()
	testkit.Await(t, "the registration", isRegistered)
	go func() {
		_, err := c.Client.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{{Service: "pay", Action: "charge", Payload: Charge{30}}}})
		submitted <- err
	}()
	<-charging

	c.Serve(cfg) // the last instance would stay registered
	stop()
	testkit.Await(t, "the deregistration", func() bool { return !isRegistered() })
	testkit.Await(t, "the listener to close", func() bool { return errors.Is(listener.(*net.TCPListener).SetDeadline(time.Time{}), net.ErrClosed) })
	close(charged)
	testkit.NoError(t, errors.Join(<-submitted, <-served))
	if n := attempts.Load(); n != 1 {
		t.Errorf("the charge took %d attempts, so the shutdown has lost a response", n)
	}
}

func TestCheckPendingNamesWhatAVersionWouldStrand(t *testing.T) {
	t.Parallel()
	c := assenttest.Start(t)
	mail := func(context.Context, *sql.Tx, newBill) (any, error) {
		return nil, errors.New("the mail server is down")
	}
	current := participant.Config{
		Service: "hotel", DB: assenttest.SQLite(t, `CREATE TABLE booking (id INTEGER PRIMARY KEY, room TEXT, guest TEXT)`), Dialect: participant.SQLite(),
		Actions: map[string]participant.Action{"book": actions["book"], "mail": participant.Action{}.WithDo(mail)},
	}
	c.Serve(current)
	mailed := testkit.Value(c.Client.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{
		{Service: "hotel", Action: "book", Payload: Booking{"11", "Bob"}}, // committed, so never undone
		{Service: "hotel", Action: "mail", Payload: newBill{Discount: 5}},
	}}))(t)
	nodes := testkit.Value(discovery.New(discovery.Config{Endpoints: []string{c.URL}}))(t)
	defer nodes.Close()

	testkit.NoError(t, c.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		testkit.Value(tx.Act(ctx, "hotel", "book", Booking{"12", "Ada"}))(t)
		booking, message := tx.ID()+"/1: ", mailed.ID+"/2: "
		next := func(book, mail participant.Action) map[string]participant.Action {
			return map[string]participant.Action{"book": book, "mail": mail}
		}
		for _, version := range []struct {
			actions map[string]participant.Action
			want    []string
		}{
			{current.Actions, nil},
			{nil, []string{booking + "this version lacks the undo of book", message + "this version lacks the do of mail"}},
			{next(actionOf[struct{ Room, Guest, Phone string }, struct{}, int](), actionOf[newBill, any, any]()), nil},
			{
				next(actionOf[Booking, struct{ Phone string }, int](), actionOf[oldBill, any, any]()),
				[]string{booking + "invalid payload: the undo of book requires 'Phone'", message + "invalid payload: mail does not know 'discount'"},
			},
			{next(actionOf[Booking, Booking, string](), current.Actions["mail"]), []string{booking + "invalid result: the undo of book cannot"}},
		} {
			got := testkit.Value(participant.CheckPending(ctx, nodes, participant.Config{Service: "hotel", Actions: version.actions}))(t)
			if !slices.EqualFunc(got, version.want, strings.HasPrefix) {
				t.Errorf("got %q, want %q", got, version.want)
			}
		}
		return nil
	}))
}

// actionOf returns an action with the given types for its payload, and for the payload and the result of its undo.
func actionOf[P, U, R any]() participant.Action {
	return participant.Action{}.WithDo(func(context.Context, *sql.Tx, P) (any, error) { return nil, nil }).
		WithUndo(func(context.Context, *sql.Tx, U, R) error { return nil })
}
