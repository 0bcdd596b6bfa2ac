//go:build integration

package cluster_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func as(ctx context.Context, name string) context.Context {
	return wire.WithCaller(ctx, wire.Caller{Name: name})
}

// begunBy begins a transaction owned by name, once the shard's log level supports owners.
func (w *world) begunBy(name string, shard uint32) wire.BeginRequest {
	b := wire.BeginRequest{ID: driver.NewID().WithHome(shard, w.shards).String(), Timeout: time.Hour, IdleTimeout: 10 * time.Minute}
	w.await("a transaction with an owner", func() bool {
		tx, err := w.other(w.leader(shard)).Begin(as(w.t.Context(), name), b)
		return err == nil && tx.Owner == name
	})
	return b
}

// Ownership is enforced on the leader, through other nodes, and after a failover.
func TestOwnershipIsEnforcedOnEveryNode(t *testing.T) {
	type request = func(context.Context) (wire.Transaction, error)
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	at := w.members[0]
	w.serve(at, "bank-a", "bank-b")
	b, whole := w.begunBy("shop", 0), transfer(driver.NewID().String(), 1, 2, 3)
	ask := func(name string, r request) (wire.Transaction, error) {
		return repeated(t, func(ctx context.Context) (wire.Transaction, error) { return r(as(ctx, name)) })
	}
	submit := func(ctx context.Context) (wire.Transaction, error) { return at.Submit(ctx, whole) }
	commit := func(ctx context.Context) (wire.Transaction, error) { return at.Commit(ctx, b.ID, wire.WaitCompleted) }
	if tx, err := ask("shop", submit); err != nil || tx.Owner != "shop" {
		t.Fatalf("transaction = %+v, %v; want the owner shop", tx, err)
	}
	ops := []wire.StepOperation{{Operation: transfer(b.ID, 3, 4, 5).Operations[0], Now: true}}
	keptOut := func() {
		for name, r := range map[string]request{
			"submit": submit, "commit": commit,
			"submit, rejected": func(ctx context.Context) (wire.Transaction, error) {
				return at.Submit(ctx, wire.Submission{ID: whole.ID})
			},
			"begin": func(ctx context.Context) (wire.Transaction, error) { return at.Begin(ctx, b) },
			"retry": func(ctx context.Context) (wire.Transaction, error) {
				return at.Begin(ctx, wire.BeginRequest{RetryOf: b.ID})
			},
			"get":       func(ctx context.Context) (wire.Transaction, error) { return at.Transaction(ctx, b.ID) },
			"order":     func(ctx context.Context) (wire.Transaction, error) { return at.Order(ctx, b.ID) },
			"heartbeat": func(ctx context.Context) (wire.Transaction, error) { return at.Heartbeat(ctx, b.ID) },
			"rollback":  func(ctx context.Context) (wire.Transaction, error) { return at.Rollback(ctx, b.ID) },
			"step": func(ctx context.Context) (wire.Transaction, error) {
				return at.Enlist(ctx, b.ID, wire.Step{Number: 1, Operations: ops})
			},
		} {
			if tx, err := ask("mall", r); code(err) != reason.NotOwner || tx.ID != "" {
				t.Errorf("%s at %s: %+v, %v", name, at.name, tx, err)
			}
		}
	}
	for _, at = range w.members {
		keptOut()
	}
	first := w.leader(0)
	at = w.other(first)
	first.stop()
	keptOut()

	tx, err := ask("mall", func(ctx context.Context) (wire.Transaction, error) {
		return at.Enlist(ctx, b.ID, wire.Step{Key: "k", Operations: ops})
	})
	if err != nil || tx.State != "active" || len(tx.StepResults) != 1 || len(tx.Branches) > 0 {
		t.Errorf("a step by key: %+v, %v", tx, err)
	}
	if tx, err := ask("shop", commit); err != nil || tx.State != "committed" || len(tx.Branches) != 1 {
		t.Errorf("the owner's commit: %+v, %v", tx, err)
	}
}

// A step's error must not leak the contents of another caller's transaction.
func TestStepErrorsDoNotLeakOtherCallersTransactions(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	at := w.leader(0)
	w.serve(at, "bank-a", "bank-b")
	id := w.begunBy("shop", 0).ID
	step := func(name string, s wire.Step, ops ...wire.StepOperation) (wire.Transaction, error) {
		s.Operations = ops
		return repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Enlist(as(ctx, name), id, s) })
	}
	ordered := func(first, second int) []wire.StepOperation {
		ops := transfer(id, 1, 2, 3).Operations
		ops[second].After = []uint32{0}
		return []wire.StepOperation{{Operation: ops[first]}, {Operation: ops[second]}}
	}
	if _, err := step("shop", wire.Step{Number: 1}, ordered(0, 1)...); err != nil {
		t.Fatal(err)
	}
	if _, err := step("mall", wire.Step{Number: 2}, ordered(1, 0)...); code(err) != reason.NotOwner {
		t.Errorf("a numbered step that creates a cycle: %v", err)
	}
	for name, told := range map[string]bool{"shop": true, "mall": false} {
		if _, err := step(name, wire.Step{Key: "k"}, ordered(1, 0)...); code(err) != reason.InvalidOrder || strings.Contains(err.Error(), "bank-") != told {
			t.Errorf("%s creates a cycle with a keyed step: %v", name, err)
		}
	}

	labeled := wire.BeginRequest{ID: driver.NewID().String(), Labels: wire.Labels{"order": "4711"}}
	w.await("the log level supports labels", func() bool { _, err := at.Begin(as(t.Context(), "shop"), labeled); return err == nil })
	id = labeled.ID
	for name, shown := range map[string]bool{"shop": true, "mall": false} {
		got, err := step(name, wire.Step{Key: name}, wire.StepOperation{Operation: transfer(id, 7, 8, 1).Operations[0]})
		if err != nil || (got.Labels != nil) != shown || (got.Keys != nil) != shown {
			t.Errorf("%s sees %v and %v, %v", name, got.Labels, got.Keys, err)
		}
	}

	id = w.begunBy("shop", 0).ID
	overdraft := wire.StepOperation{Operation: transfer(id, 3, 4, 1_000_000).Operations[0], Now: true}
	own, err := step("till", wire.Step{Key: "own"}, overdraft)
	if err != nil || own.Abort == nil || own.Abort.Service != "bank-a" && !own.Replayed {
		t.Fatalf("the step that is refused: %+v, %v", own.Abort, err)
	}
	late, err := step("mall", wire.Step{Key: "late"}, overdraft)
	if err != nil || late.Abort == nil || late.Abort.Reason != own.Abort.Reason || !strings.Contains(late.Abort.Message, "owner") {
		t.Errorf("a step after the abort: %+v, %v", late.Abort, err)
	}
}

// A request that is relayed through a third node keeps its caller's identity.
func TestCallerIsRelayed(t *testing.T) {
	w := newWorld(t, 1)
	var cut atomic.Value // prefixes of the calls to block
	cut.Store([]string{"none yet"})
	for _, name := range []string{"n1", "n2", "n3"} {
		m := w.add(name)
		m.listen, m.peer = m.peer, between(t, m.peer, func(greeting []byte) bool {
			return slices.ContainsFunc(cut.Load().([]string), func(part string) bool { return !strings.Contains(string(greeting), part) })
		}, 0)
	}
	w.startAll()
	id := w.begunBy("shop", 0).ID
	leader := w.leader(0)
	at := w.other(leader)
	at.stop()
	cut.Store([]string{`"from":"` + at.name, `"to":"` + leader.name, `"kind":"call"`})
	if err := at.start(0, nil, ""); err != nil {
		t.Fatal(err)
	}
	w.await("the owner gets a response", func() bool {
		_, err := at.Heartbeat(as(t.Context(), "shop"), id)
		return err == nil
	})
	tx, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Rollback(as(ctx, "mall"), id) })
	if code(err) != reason.NotOwner {
		t.Errorf("rollback by another caller: %+v, %v", tx, err)
	}
}

// Each change is audited once, whichever node received it, and the entry survives a change of
// leader.
func TestChangesAreAuditedOnceAndSurviveFailover(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	w.begunBy("shop", 0)
	id := w.begunBy("shop", 1).ID
	at := w.other(w.leader(0))
	w.serve(at, "bank-a")
	ctx := wire.WithCaller(t.Context(), wire.Caller{Name: "ops", Others: true, Reason: "why"})
	done := func(_ any, err error) bool { return err == nil || code(err) == reason.NotFound }
	w.await("a transfer", func() bool { return done(at.TransferShard(ctx, 1, "")) })
	for _, change := range []func() bool{
		func() bool { return done(at.Rollback(ctx, id)) },
		func() bool { return done(at.DeleteService(ctx, "bank-a")) },
		func() bool { return done(at.DrainMember(ctx, at.name, true)) },
		func() bool { return done(at.DrainMember(ctx, at.name, false)) },
		func() bool { return done(at.SetReplicas(ctx, 5)) },
	} {
		w.await("a change", change)
		w.await("the same again", change)
	}
	first := w.leader(0)
	at = w.other(first)
	first.stop()
	w.await("a removal", func() bool { return done(at.RemoveMember(ctx, first.name)) })

	var entries []*wire.AuditEntry
	var got []string
	for q, more := (wire.AuditQuery{PageSize: 3}), true; more; more = q.PageToken != "" {
		page, err := repeated(t, func(ctx context.Context) (wire.AuditPage, error) { return at.Audit(ctx, q) })
		if err != nil || len(got) > 20 {
			t.Fatal(got, err)
		}
		for _, e := range page.Entries {
			entries, got = append(entries, &e), append(got, strings.TrimSpace(e.Action+" "+e.By+" "+e.Reason))
		}
		q.PageToken = page.NextPageToken
	}
	want := []string{"delete ops why", "drain ops why", "register", "remove ops why", "replicas ops why", "rollback ops why", "transfer ops why", "undrain ops why"}
	if !slices.Equal(slices.Sorted(slices.Values(got)), want) || !slices.IsSortedFunc(entries, wire.AuditOrder) || entries[0].Action != "remove" {
		t.Errorf("the trail: %q", got)
	}
}
