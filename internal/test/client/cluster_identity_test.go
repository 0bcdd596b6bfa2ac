package client

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// banks starts and registers two ledgers with a balance of 100 in each account.
func banks(t *testing.T, at string) {
	t.Helper()
	for _, name := range []string{"bank-a", "bank-b"} {
		l, err := ledger.Open(t.TempDir(), name, 3, 100, nil)
		if err == nil {
			err = l.Serve("127.0.0.1:0")
		}
		if err == nil {
			err = l.Register(t.Context(), at)
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
	}
}

// A coordinator advertises an address that leads to another cluster with the same service
// names. That cluster must not receive any transaction.
func TestAddressOfAnotherClusterGetsNoTransaction(t *testing.T) {
	base := t.TempDir()
	near, far := newMachine(t, base, "near"), newMachine(t, base, "far")
	far.tells = near.url()
	for _, m := range []*machine{near, far} {
		if err := m.start([]*machine{m}, ""); err != nil {
			t.Fatal(err)
		}
		banks(t, m.url())
	}
	testkit.Await(t, "the address is advertised", func() bool {
		v, err := far.Cluster(t.Context())
		return err == nil && len(v.Members) == 1 && v.Members[0].HTTP == near.url()
	})
	c, err := assent.New(assent.Config{Endpoints: []string{far.url()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const transfers = 20
	for i := range transfers {
		err := c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
			return transfer(ctx, tx, fmt.Sprint("t", i), 1, 1, 1)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if a, b := balance(t, c, "bank-a", 1), balance(t, c, "bank-b", 1); a != 100-transfers || b != 100+transfers {
		t.Errorf("balances %d and %d after %d transfers", a, b, transfers)
	}
	page, err := near.Transactions(ctx, wire.ListQuery{PageSize: 100})
	if err != nil || len(page.Transactions) != 0 {
		t.Errorf("the other cluster has %d transactions, %v", len(page.Transactions), err)
	}
}

// The coordinator restarts with an empty directory, as a new cluster. The open transaction
// fails, but the same client can run new ones.
func TestClientContinuesWithAReplacementCluster(t *testing.T) {
	m := newMachine(t, t.TempDir(), "n1")
	if err := m.start([]*machine{m}, ""); err != nil {
		t.Fatal(err)
	}
	banks(t, m.url())
	c, err := assent.New(assent.Config{Endpoints: []string{m.url()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	begins, open := 0, ""
	err = c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		begins, open = begins+1, tx.ID()
		if err := tx.Defer(ctx, "bank-a", map[string]any{"transfer": "t1", "account": 1, "amount": -1}, assent.Exclusive("accounts/1")); err != nil {
			return err
		}
		if err := m.kill(); err != nil {
			return err
		}
		m.dir = t.TempDir()
		if err := m.start([]*machine{m}, ""); err != nil {
			return err
		}
		banks(t, m.url())
		return tx.Defer(ctx, "bank-b", map[string]any{"transfer": "t1", "account": 1, "amount": 1}, assent.Exclusive("accounts/1"))
	})
	if err == nil || begins != 1 || ctx.Err() != nil {
		t.Errorf("the open transaction: %v, after %d begins", err, begins)
	}
	if _, err := c.Rollback(ctx, open); err == nil {
		t.Error("the new cluster reported an outcome for the old cluster's transaction")
	}
	if err := c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error { return transfer(ctx, tx, "t2", 1, 1, 1) }); err != nil {
		t.Errorf("a new transaction: %v", err)
	}
	if a, b := balance(t, c, "bank-a", 1), balance(t, c, "bank-b", 1); a != 99 || b != 101 {
		t.Errorf("balances %d and %d", a, b)
	}
}
