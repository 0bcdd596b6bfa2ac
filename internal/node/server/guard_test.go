package server

import (
	"context"
	"errors"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const someTransaction = "/v1/transactions/" + someID

// unreachable panics on any call.
type unreachable struct{ Coordinator }

func TestEveryServiceNamedIsChecked(t *testing.T) {
	const op, lock = `{"service":"ledger-a","payload":1}`, `"locks":[{"service":"ledger-a","key":"k"},{"service":"NAME","key":"k"}]`
	closed, open := newWithLogins(t, unreachable{}, Logins{}), newWithLogins(t, &fake{}, Logins{})
	for _, c := range []struct{ who, inScope, request, body string }{
		{"submit", "ledger-b", "POST /v1/transactions", operations(op + `,{"service":"NAME","payload":1}`)},
		{"submit", "ledger-b", "POST /v1/transactions:begin", `{"check":{"service":"NAME","action":"a","payload":1}}`},
		{"submit", "ledger-b", "POST " + someTransaction + "/operations", `{"step_key":"k","operations":[` + op + `,{"service":"NAME","action":"a","payload":1}]}`},
		{"submit", "ledger-b", "POST " + someTransaction + "/operations", `{"step":1,"operations":[` + op + `],` + lock + `}`},
		{"submit", "ledger-b", "POST /v1/transactions:begin", `{"operations":[{"service":"ledger-a","when":"own"},{"service":"NAME","when":"own"}]}`},
		{"submit", "ledger-b", "POST " + someTransaction + "/locks", `{"step":1,` + lock + `}`},
		{"submit", "ledger-b", "POST " + someTransaction + "/check", `{"decided_by":"NAME","identity":"ab"}`},
		{"register", "ledger-a", "PUT /v1/services/NAME", goodPut},
		{"register", "ledger-a", "GET /v1/services/NAME", ""},
		{"register", "ledger-a", "DELETE /v1/services/NAME", ""},
		{"register", "ledger-a", "POST /v1/services/NAME:wake", ""},
		{"payments", "cards", "PUT /v1/services/pay", `{"actions":{"charge":{"do":"https://cards.invalid/","credential":"NAME"}}}`},
	} {
		open.expect(t, 200, c.who, strings.ReplaceAll(c.request, "NAME", c.inScope), strings.ReplaceAll(c.body, "NAME", c.inScope))
		closed.expect(t, 403, c.who, strings.ReplaceAll(c.request, "NAME", "pay"), strings.ReplaceAll(c.body, "NAME", "pay"))
	}
}

// The guard rejects unauthenticated calls itself, so a public page cannot read from the
// coordinator.
func TestGuardItselfRejectsUnauthenticatedCalls(t *testing.T) {
	g := reflect.ValueOf(newGuard(unreachable{}, newAuditLog(nil)))
	for m := range reflect.TypeFor[Coordinator]().Methods() {
		if m.Name == "Health" || m.Name == "Cluster" || m.Name == "LockPartitions" {
			continue
		}
		args := []reflect.Value{reflect.ValueOf(t.Context())}
		for i := 1; i < m.Type.NumIn(); i++ {
			args = append(args, reflect.Zero(m.Type.In(i)))
		}
		if err, _ := g.MethodByName(m.Name).Call(args)[1].Interface().(error); !errors.Is(err, &reason.Error{Code: reason.Unauthenticated}) {
			t.Errorf("%s: %v", m.Name, err)
		}
	}
}

const canary = "canary"

// indiscreet returns to every caller a transaction of "shop" and a service, with the canary in
// every data field.
type indiscreet struct {
	fake
	t      wire.Transaction
	s      wire.Service
	err    error
	caller wire.Caller
}

func newIndiscreet() *indiscreet {
	c := &indiscreet{t: fullTransaction(), s: fullService()}
	data, b := []byte(`"`+canary+`-data"`), &c.t.Branches[0]
	b.Results, b.Payloads, b.Result, b.LastError = [][]byte{data}, [][]byte{data}, data, "status 500: "+canary
	c.t.Owner, c.t.Abort.Message, c.s.Health.LastError, c.t.StepResults = "shop", canary, canary, [][]byte{[]byte(`"of the step"`)}
	c.s.Health.MessageError, c.t.Abort.Code = canary, canary
	return c
}

func (c *indiscreet) Transaction(ctx context.Context, _ string) (wire.Transaction, error) {
	c.caller = wire.CallerOf(ctx)
	return c.t, c.err
}

func (c *indiscreet) Rollback(ctx context.Context, id string) (wire.Transaction, error) {
	return c.Transaction(ctx, id)
}

func (c *indiscreet) Commit(ctx context.Context, id string, _ wire.WaitMode) (wire.Transaction, error) {
	return c.Transaction(ctx, id)
}

func (c *indiscreet) Enlist(context.Context, string, wire.Step) (wire.Transaction, error) {
	return c.t, c.err
}

func (c *indiscreet) Resolve(context.Context, string, wire.Resolution) (wire.Transaction, error) {
	return c.t, c.err
}

func (c *indiscreet) Settle(context.Context, string, string, wire.Settlement) (wire.Transaction, error) {
	return c.t, c.err
}

func (c *indiscreet) RetryBranch(context.Context, string, string) (wire.RetryResult, error) {
	return wire.RetryResult{Transaction: c.t, Error: canary}, c.err
}

func (c *indiscreet) Transactions(context.Context, wire.ListQuery) (wire.TransactionPage, error) {
	return wire.TransactionPage{Transactions: []wire.Transaction{c.t}}, nil
}

func (c *indiscreet) Search(context.Context, wire.SearchQuery) (wire.SearchPage, error) {
	return wire.SearchPage{TransactionPage: wire.TransactionPage{Transactions: []wire.Transaction{c.t}}}, nil
}

func (c *indiscreet) KeyOutcome(ctx context.Context, _ string) (wire.KeyOutcome, error) {
	c.caller = wire.CallerOf(ctx)
	return wire.KeyOutcome{State: wire.KeyAborted, Transaction: &c.t}, nil
}

func (c *indiscreet) ExportHistory(context.Context, wire.ExportQuery) (wire.ExportPage, error) {
	return wire.ExportPage{Records: []wire.Transaction{c.t}}, nil
}

func (c *indiscreet) Service(context.Context, string) (wire.Service, error) { return c.s, nil }

func (c *indiscreet) Services(context.Context) ([]wire.Service, error) {
	return []wire.Service{c.s}, nil
}

func (c *indiscreet) Wake(context.Context, string) (wire.WakeResult, error) {
	return wire.WakeResult{Service: c.s, Error: canary}, nil
}

func TestDataIsRedactedByRole(t *testing.T) {
	const join = `{"step_key":"k","operations":[{"service":"ledger-a","payload":1,"when":"now"}]}`
	f := newIndiscreet()
	s := newWithLogins(t, f, Logins{})
	for _, c := range []struct{ blind, seeing, request, body, left string }{
		{"read operate register", "shop read-data", "GET " + someTransaction, "", `"results_omitted":true`},
		{"read operate", "read-data", "GET /v1/transactions", "", "status 500"},
		{"read operate", "read-data", "GET /v1/transactions?label=order:1", "", "status 500"},
		{"read operate", "read-data", "GET /v1/history", "", "status 500"},
		{"operate", "shop", "POST " + someTransaction + "/rollback", "", "VOTED_NO"},
		{"operate", "admin", "POST " + someTransaction + "/resolve", `{"note":"n"}`, ""},
		{"operate", "admin", "POST " + someTransaction + "/branches/1:settle", `{"outcome":"committed","reason":"r"}`, ""},
		{"operate", "admin", "POST " + someTransaction + "/branches/1:retry", "", `"retry":true`},
		{"submit", "shop", "POST " + someTransaction + "/operations", join, "of the step"},
		{"read operate", "read-data register", "GET /v1/services/ledger-a", "", ""},
		{"read operate", "read-data", "GET /v1/services", "", ""},
		{"operate", "register", "POST /v1/services/ledger-a:wake", "", ""},
	} {
		for who := range strings.FieldsSeq(c.blind) {
			if got := s.expect(t, 200, who, c.request, c.body); strings.Contains(got, canary) || !strings.Contains(got, c.left) {
				t.Errorf("%s: %s: %s", who, c.request, got)
			}
		}
		for who := range strings.FieldsSeq(c.seeing) {
			if got := s.expect(t, 200, who, c.request, c.body); !strings.Contains(got, canary) || strings.Contains(got, "withheld") {
				t.Errorf("%s: %s: %s", who, c.request, got)
			}
		}
	}
	for _, why := range []reason.Code{reason.ExecuteRefused, reason.ActionRefused} {
		f.t.Abort = &wire.Abort{Reason: why, Service: "ledger-a", Message: "no funds"}
		if got := s.expect(t, 200, "submit", "POST "+someTransaction+"/operations", join); !strings.Contains(got, "no funds") {
			t.Errorf("a joining caller did not get the reason why its step was refused: %s", got)
		}
	}
	f.err = reason.New(reason.AlreadyCommitted, "", "too late")
	if got := s.expect(t, 409, "shop", "POST "+someTransaction+"/rollback", ""); strings.Contains(got, canary) || !strings.Contains(got, someID) {
		t.Errorf("the details of an error: %s", got)
	}
	if strings.Contains(s.lines.String(), canary) {
		t.Errorf("the audit log: %s", &s.lines)
	}
}

func TestAServiceSeesItsOwnBranches(t *testing.T) {
	f := newIndiscreet()
	f.t.Branches = append(f.t.Branches, wire.Branch{ID: "9", Service: "elsewhere"})
	f.t.WaitsFor = &wire.LockWait{Key: "elsewhere/k"}
	s := newWithLogins(t, f, Logins{})
	if got := s.expect(t, 200, "register", "GET "+someTransaction, ""); strings.Contains(got, "elsewhere") || !strings.Contains(got, "ledger-a") {
		t.Errorf("a service: %s", got)
	}
	if got := s.expect(t, 200, "read", "GET "+someTransaction, ""); strings.Count(got, "elsewhere") != 2 {
		t.Errorf("a reader: %s", got)
	}
}

// An agent must not take a branch that its role hides for one that the log has lost.
func TestHiddenBranchesOfAnAbortAreCounted(t *testing.T) {
	f := newIndiscreet()
	f.t.State = wire.TxnAborted
	own, other := f.t.Branches[0], wire.Branch{ID: "2", Service: "elsewhere"}
	for want, branches := range map[string][]wire.Branch{`"hidden_branches":1`: {own, other}, `"hidden_branches":2`: {other, other}} {
		f.t.Branches = branches
		s := newWithLogins(t, f, Logins{})
		if got := s.expect(t, 200, "register", "GET "+someTransaction, ""); !strings.Contains(got, want) {
			t.Errorf("a service: %s, want %s", got, want)
		}
		if got := s.expect(t, 200, "read", "GET "+someTransaction, ""); strings.Contains(got, "hidden_branches") {
			t.Errorf("a reader: %s", got)
		}
	}
}

func TestLabelsAndKeysAreRedactedByRole(t *testing.T) {
	f := newIndiscreet()
	f.t.IdempotencyKey = "once-4711"
	f.t.Labels, f.t.Keys = wire.Labels{"order": "order-4711"}, []wire.ServiceLock{{Service: "ledger-b", DeclaredLock: wire.DeclaredLock{Key: "key-4711"}}}
	s := newWithLogins(t, f, Logins{})
	for _, f.t.Archived = range []bool{false, true} {
		for _, c := range []struct {
			who, request, body string
			sees               bool
		}{
			{"shop", "GET " + someTransaction, "", true},
			{"read", "GET " + someTransaction, "", true},
			{"read", "GET /v1/transactions?key=key-4711", "", true},
			{"register", "GET " + someTransaction, "", false},
			{"payments", "GET " + someTransaction, "", false},
			{"submit", "GET " + someTransaction, "", false}, // it has aborted
			{"register", "POST " + someTransaction + "/rollback", "", false},
			{"submit", "POST " + someTransaction + "/locks", `{"step_key":"k","locks":[{"service":"ledger-a","key":"k"}]}`, false},
		} {
			got := s.expect(t, 200, c.who, c.request, c.body)
			if strings.Contains(got, "order-4711") != c.sees || strings.Contains(got, "key-4711") != c.sees || strings.Contains(got, "once-4711") != c.sees {
				t.Errorf("%s: %s: %s", c.who, c.request, got)
			}
		}
		s.expect(t, 403, "shop", "GET /v1/transactions?label=order:order-4711", "")
	}
}

func TestBadPayloadIsNotQuoted(t *testing.T) {
	s := newServer(t, unreachable{}, Limits{})
	for _, payload := range []string{`{"canary":1,"canary":2}`, `{"canary":{"a":nul}}`, `{"canary":"` + "\xff" + `"}`, `"\ud800canary"`} {
		w := send(t, s, "POST", "/v1/transactions", operations(`{"service":"a","payload":`+payload+`}`))
		_, overGRPC := compactPayload([]byte(payload), "payload")
		if w.Code != 400 || overGRPC == nil || strings.Contains(w.Body.String()+overGRPC.Error(), canary) {
			t.Errorf("%s: %s, %v", payload, w.Body, overGRPC)
		}
	}
}

func TestAccessToOtherCallersTransactionsIsRestricted(t *testing.T) {
	f := newIndiscreet()
	s := newWithLogins(t, f, Logins{})
	const get, post = "GET " + someTransaction, "POST " + someTransaction
	for want, request := range map[wire.Caller]string{
		{Name: "shop", Others: true}:      get,
		{Name: "read", Others: true}:      get,
		{Name: "submit"}:                  post + "/rollback",
		{Name: "register", Orphans: true}: post + "/rollback",
		{Name: "operate", Others: true}:   post + "/rollback",
		{Name: "admin"}:                   post + "/commit",
		{Name: "shop"}:                    "GET /v1/transactions:outcome?idempotency_key=k",
	} {
		want.Reason = "zu spät+"
		if s.expect(t, 200, want.Name, request, "", rest.ReasonHeader, "zu%20sp%C3%A4t+"); f.caller != want {
			t.Errorf("%s: %+v, want %+v", request, f.caller, want)
		}
	}
	for _, bad := range []string{"100%", "%ff", "%1b", strings.Repeat("a", wire.MaxReasonBytes+1)} {
		s.expect(t, 400, "operate", post+"/rollback", "", rest.ReasonHeader, bad)
	}
	if got := s.expect(t, 200, "payments", get, ""); !strings.Contains(got, "aborted") || strings.Contains(got, "ledger") {
		t.Errorf("a service without a branch got %s", got)
	}
	if got := s.expect(t, 200, "submit", get, ""); !strings.Contains(got, string(f.t.Abort.Reason)) || strings.Contains(got, "ledger") || strings.Contains(got, f.t.Abort.Message) {
		t.Errorf("another identity got %s, want only the state and the reason", got)
	}
	f.t.Abort = nil
	for _, f.t.State = range []wire.TxnState{"active", "committed"} {
		s.expect(t, 403, "payments", get, "")
		s.expect(t, 403, "submit", get, "")
	}
	f.t.Owner = ""
	s.expect(t, 200, "submit", get, "")
	f.t.Branches[1].Service = "hotel"
	s.expect(t, 403, "submit", get, "")
}

// An id lets any submit identity add steps to a transaction, and so abort it.
func TestOtherIDsAreWithheld(t *testing.T) {
	f := newIndiscreet()
	s := newWithLogins(t, f, Logins{})
	for why, c := range map[reason.Code]struct{ message, kept string }{
		reason.LockTimeout: {"waited for ledger-a/orders/019aa1b2-0000-7000-8000-00000000000f (X) behind transaction " + otherID, "orders/019aa1b2-0000-7000-8000-00000000000f"},
		reason.Wounded:     {"transaction " + otherID + ", which is older, needs ledger-a/k (X)", "needs ledger-a/k"},
		// The other's key holds its id, and the message was cut off within the last one.
		reason.Deadlock: {someID + " waits for a/k (X) behind " + otherID + "; " + otherID + " waits for a/" + otherID + " (X) behind " + otherID[:35], someID + " waits for a/k"},
	} {
		f.t.Abort, f.err = &wire.Abort{Reason: why, Message: c.message}, nil
		check := func(status int, who, request, body string) {
			t.Helper()
			if got := s.expect(t, status, who, request, body); strings.Contains(got, otherID[:13]) || !strings.Contains(got, c.kept) {
				t.Errorf("%s: %s: %s", who, request, got)
			}
		}
		f.submit = func(context.Context, wire.Submission) (wire.Transaction, error) { return f.t, nil }
		check(200, "shop", "POST /v1/transactions", someBody)
		check(200, "shop", "GET "+someTransaction, "")
		check(200, "register", "GET "+someTransaction, "")
		check(200, "shop", "POST "+someTransaction+"/commit", "")
		check(200, "shop", "POST "+someTransaction+"/rollback", "")
		check(200, "submit", "POST "+someTransaction+"/locks", `{"step_key":"k","locks":[{"service":"ledger-a","key":"k"}]}`)
		if got := s.expect(t, 200, "read", "GET "+someTransaction, ""); !strings.Contains(got, c.message) || !strings.Contains(got, `"for":["`+otherID) {
			t.Errorf("a reader gets %s", got)
		}
		f.err = reason.New(reason.OutcomeUnknown, "", "not in time")
		check(504, "shop", "POST "+someTransaction+"/commit", "")
	}
}

func TestOnlyTheRoleRegisterSeesSecretsInURLs(t *testing.T) {
	const token, key = "T0k3nT0k3nT0k3nT0k3n", "k3y"
	const secretURL = "https://hooks.test/chat/" + token + "?code=" + key
	f := newIndiscreet()
	f.s.Actions, f.s.Instances = []wire.Action{{Name: "post"}}, []wire.Instance{{Name: "one", Address: secretURL}}
	for _, v := range []reflect.Value{reflect.ValueOf(&f.s.ServiceSpec).Elem(), reflect.ValueOf(&f.s.Actions[0]).Elem()} {
		for i := range v.NumField() { // so that a URL that is added later is covered too
			if strings.HasSuffix(v.Type().Field(i).Name, "URL") {
				v.Field(i).SetString(secretURL + strconv.Itoa(i))
			}
		}
	}
	f.s.RollbackURL = "https://hooks.test/rollback" // only the masked URLs of prepare and commit are equal
	s := newWithLogins(t, f, Logins{})
	for _, c := range []struct{ blind, seeing, request string }{
		{"read read-data operate", "register admin", "GET /v1/services/ledger-a"},
		{"read read-data operate", "admin", "GET /v1/services"},
		{"operate", "register", "POST /v1/services/ledger-a:wake"},
	} {
		for who := range strings.FieldsSeq(c.blind) {
			got := s.expect(t, 200, who, c.request, "")
			if strings.Contains(got, token) || strings.Contains(got, key) || strings.Contains(got, "the same URL") ||
				!strings.Contains(got, `"https://hooks.test/chat/***?***"`) || !strings.Contains(got, `"https://hooks.test/rollback"`) {
				t.Errorf("%s: %s: %s", who, c.request, got)
			}
		}
		for who := range strings.FieldsSeq(c.seeing) {
			if got := s.expect(t, 200, who, c.request, ""); !strings.Contains(got, secretURL) || strings.Contains(got, "***") {
				t.Errorf("%s: %s: %s", who, c.request, got)
			}
		}
	}
	for url, status := range map[string]int{"https://h/hook?***": 400, "https://h/***/hook": 400, "https://h/hook?all=*&x=%2A%2A%2A": 200} {
		got := s.expect(t, status, "register", "PUT /v1/services/ledger-a", `{"actions":{"post":{"do":"`+url+`"}}}`)
		if strings.Contains(got, "stands for a hidden part") != (status == 400) {
			t.Errorf("the registration of %s: %s", url, got)
		}
	}
}
