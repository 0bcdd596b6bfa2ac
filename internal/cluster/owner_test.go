package cluster_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

func as(ctx context.Context, name string) context.Context {
	return wire.WithCaller(ctx, wire.Caller{Name: name})
}

// begunBy begins a transaction at a shard, as soon as its log has owners.
func (w *world) begunBy(name string, shard uint32) wire.Beginning {
	b := wire.Beginning{ID: node.NewID().At(shard, w.shards).String(), Timeout: time.Hour, IdleTimeout: 10 * time.Minute}
	w.await("a transaction with an owner", func() bool {
		tx, err := w.other(w.leader(shard)).Begin(as(w.t.Context(), name), b)
		return err == nil && tx.Owner == name
	})
	return b
}

// Others are kept out at the leader, through other nodes, and when the leader has died.
func TestOwner(t *testing.T) {
	type request = func(context.Context) (wire.Transaction, error)
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	at := w.members[0]
	w.serve(at, "bank-a", "bank-b")
	b, whole := w.begunBy("shop", 0), transfer(node.NewID().String(), 1, 2, 3)
	ask := func(name string, r request) (wire.Transaction, error) {
		return repeated(t, func(ctx context.Context) (wire.Transaction, error) { return r(as(ctx, name)) })
	}
	submit := func(ctx context.Context) (wire.Transaction, error) { return at.Submit(ctx, whole) }
	commit := func(ctx context.Context) (wire.Transaction, error) { return at.Commit(ctx, b.ID, wire.WaitCompleted) }
	if tx, err := ask("shop", submit); err != nil || tx.Owner != "shop" {
		t.Fatalf("%+v, %v", tx, err)
	}
	ops := []wire.StepOperation{{Operation: transfer(b.ID, 3, 4, 5).Operations[0], Now: true}}
	keptOut := func() {
		for name, r := range map[string]request{
			"submit": submit, "commit": commit,
			"submit, refused": func(ctx context.Context) (wire.Transaction, error) {
				return at.Submit(ctx, wire.Submission{ID: whole.ID})
			},
			"begin": func(ctx context.Context) (wire.Transaction, error) { return at.Begin(ctx, b) },
			"retry": func(ctx context.Context) (wire.Transaction, error) {
				return at.Begin(ctx, wire.Beginning{RetryOf: b.ID})
			},
			"get":       func(ctx context.Context) (wire.Transaction, error) { return at.Transaction(ctx, b.ID) },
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

// Each change is in the trail once, whichever node was asked, and outlasts the leader that recorded it.
func TestAuditTrail(t *testing.T) {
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
