//go:build integration

package cluster_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A call that the leader's version does not support is rejected immediately with a hint,
// instead of being retried until the deadline. It has no effect.
func TestOlderLeaderRejectsUnsupportedCalls(t *testing.T) {
	w := newWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3"} {
		w.add(name).lacks = []string{
			"settle", "held", "wake", "submit-as", "begin-as", "rollback-as",
			"submit-actions", "begin-actions", "enlist-actions", "resolve-actions", "put-service-actions", "transactions-actions",
		}
	}
	w.startAll()
	w.serve(w.members[0], "bank-a")
	at := w.other(w.leader(0))
	action := wire.Operation{Service: "bank-a", Action: "book", Payload: []byte("1")}
	for name, ask := range map[string]func(context.Context) error{
		"settle": func(ctx context.Context) error {
			_, err := at.Settle(ctx, driver.NewID().String(), "1", wire.Settlement{Outcome: "committed", Reason: "seen"})
			return err
		},
		"action": func(ctx context.Context) error {
			_, err := at.Submit(ctx, wire.Submission{Operations: []wire.Operation{action}})
			return err
		},
		"owner": func(ctx context.Context) error {
			_, err := at.Begin(as(ctx, "shop"), wire.BeginRequest{})
			return err
		},
		"orphan": func(ctx context.Context) error {
			_, err := at.Rollback(wire.WithCaller(ctx, wire.Caller{Name: "agent", Orphans: true}), driver.NewID().String())
			return err
		},
		"order": func(ctx context.Context) error {
			_, err := at.Submit(ctx, wire.Submission{Operations: []wire.Operation{{Service: "bank-a"}, {Service: "bank-b", After: []uint32{0}}}})
			return err
		},
		"step": func(ctx context.Context) error {
			_, err := at.Enlist(ctx, driver.NewID().String(), wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: action}}})
			return err
		},
		"check": func(ctx context.Context) error {
			_, err := at.Begin(ctx, wire.BeginRequest{Check: &wire.Check{Service: "bank-a", Action: "book"}})
			return err
		},
		"drop": func(ctx context.Context) error {
			_, err := at.Resolve(ctx, driver.NewID().String(), wire.Resolution{Note: "seen", AfterCommit: "drop"})
			return err
		},
		"registration": func(ctx context.Context) error {
			_, err := at.PutService(ctx, wire.ServiceSpec{Name: "hotel", Actions: []wire.Action{{Name: "book", DoURL: w.ledgers[0].URL()}}})
			return err
		},
		"outbox": func(ctx context.Context) error {
			_, err := at.Transactions(ctx, wire.ListQuery{State: "outbox"})
			return err
		},
		"wake": func(ctx context.Context) error {
			_, err := at.Wake(ctx, "bank-a")
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		if err := ask(ctx); code(err) != reason.UpgradePending || ctx.Err() != nil {
			t.Errorf("%s: error = %v (context: %v), want an immediate UPGRADE_PENDING", name, err, ctx.Err())
		}
		cancel()
	}
}

// A leader that knows actions, but not log level 8, must reject what it would otherwise drop.
func TestOlderLeaderRejectsLogLevel8Features(t *testing.T) {
	w := newWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3"} {
		w.add(name).lacks = []string{"put-service-level8", "transactions-level8", "retry-branch", "release"}
	}
	w.startAll()
	at, ctx := w.other(w.leader(0)), t.Context()
	rejected := func(what string, err error) {
		t.Helper()
		if code(err) != reason.UpgradePending || !strings.Contains(err.Error(), "does not support this request") {
			t.Errorf("%s: error = %v, want UPGRADE_PENDING", what, err)
		}
	}
	const url = "http://127.0.0.1:1/unused"
	for field, a := range map[string]wire.Action{
		"done": {Done: []uint32{202}}, "undone": {Undone: []uint32{404}}, "retry": {Retry: []uint32{422}}, "any_body": {AnyBody: true},
	} {
		a.Name, a.DoURL, a.UndoURL = "book", url, url
		_, err := at.PutService(ctx, wire.ServiceSpec{Name: "hotel", Actions: []wire.Action{a}})
		rejected(field, err)
	}
	_, err := at.PutService(ctx, wire.ServiceSpec{Name: "bank", PrepareURL: url, CommitURL: url, RollbackURL: url, InDoubtURL: url})
	rejected("in_doubt", err)
	for _, state := range []wire.ListState{"failing", "restored"} {
		_, err = at.Transactions(ctx, wire.ListQuery{State: state})
		rejected(string(state), err)
	}
	_, err = at.RetryBranch(ctx, driver.NewID().String(), "1")
	rejected("retry", err)
	_, err = at.ReleaseCluster(ctx)
	rejected("release", err)

	w.await("a registration without the new fields is accepted", func() bool {
		_, err := at.PutService(ctx, wire.ServiceSpec{Name: "hotel", Actions: []wire.Action{{Name: "book", DoURL: url, Refused: []uint32{402}}}})
		return err == nil
	})
}

// A leader below log level 9 must reject order keys, validate URLs and instances, which it would otherwise drop.
func TestOlderLeaderRejectsLogLevel9Features(t *testing.T) {
	w := newWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3"} {
		w.add(name).lacks = []string{"submit-level9", "enlist-level9", "put-service-level9", "renew-instance", "remove-instance"}
	}
	w.startAll()
	at := w.other(w.leader(0))
	const url = "http://127.0.0.1:1/unused"
	op := wire.Operation{Service: "mail", Action: "send", Payload: []byte("1"), Order: "order/17"}
	for _, ctx := range []context.Context{t.Context(), as(t.Context(), "shop")} {
		_, submit := at.Submit(ctx, wire.Submission{Operations: []wire.Operation{op}})
		_, enlist := at.Enlist(ctx, driver.NewID().String(), wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: op}}})
		_, put := at.PutService(ctx, wire.ServiceSpec{Name: "mail", Actions: []wire.Action{{Name: "send", DoURL: url, ValidateURL: url, AnyBody: true}}})
		_, instance := at.PutService(ctx, wire.ServiceSpec{Name: "mail", Instance: "a", Actions: []wire.Action{{Name: "send", DoURL: url}}})
		ref := wire.InstanceRef{Service: "mail", Instance: "a"}
		_, renew := at.RenewInstance(ctx, ref)
		_, remove := at.RemoveInstance(ctx, ref)
		for name, err := range map[string]error{
			"submit": submit, "enlist": enlist, "put-service": put, "instance": instance, "renew": renew, "remove": remove,
		} {
			if code(err) != reason.UpgradePending || !strings.Contains(err.Error(), "does not support this request") {
				t.Errorf("%s: error = %v, want UPGRADE_PENDING", name, err)
			}
		}
	}
}
