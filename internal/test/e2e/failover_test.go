package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
)

// twoBooks starts a cluster with two ledgers behind gates.
func twoBooks(ctx context.Context, t *testing.T, shards int) (*cluster, []*gate) {
	t.Helper()
	c := newCluster(t, shards)
	c.start(ctx)
	c.bank.covered = true
	return c, []*gate{c.behindGate(ctx, "bank-a"), c.behindGate(ctx, "bank-b")}
}

func deferred(string) bool { return false }

// A leader dies with transactions in every state: waiting for locks, partly prepared, and
// interactive ones that hold locks, have executed work or are committing. All must commit.
func TestLeaderDeathAbortsNothing(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c, gates := twoBooks(ctx, t, 1)
	dead := make(chan struct{})
	over := sync.OnceFunc(func() { close(dead) })
	defer over() // a gate does not close before its calls have ended
	gates[1].mu.Lock()
	gates[1].slow = func(phase string) { // blocks until the kill
		if phase == "prepare" {
			<-dead
		}
	}
	gates[1].mu.Unlock()
	a, b := c.bank.places[0], c.bank.places[1]
	gates = append(gates, c.behindGate(ctx, "bank-c"))
	third := c.bank.places[2]

	leader, err := c.AwaitLeader(ctx, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	const heaped, apart = 8, 12
	const within = 2 * time.Minute // the kill included
	for i := range heaped + apart {
		id := assent.NewID()
		ops := c.bank.transfer(id, a, b, 0)
		if i < heaped { // these also wait for a common key
			ops[0].Locks = append(ops[0].Locks, assent.Exclusive("heap"))
		}
		all.Go(func() {
			at := i
			o, err := c.caller.submit(ctx, &at, id, ops, within)
			switch {
			case err != nil:
				t.Error(err)
			case o.Abort != nil || !strings.HasPrefix(o.State, "commit"):
				t.Errorf("transaction %s is %s: %+v", id, o.State, o.Abort)
			default:
				c.bank.tell(id, "committed", "")
			}
		})
	}
	var opened sync.WaitGroup // waits for the interactive transactions to reach their states
	for i := range 4 {
		opened.Add(1)
		all.Go(func() {
			var last string
			arrived := sync.OnceFunc(opened.Done)
			defer arrived() // also if it never begins
			err := c.client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
				last = tx.ID()
				ops := c.bank.transfer(tx.ID(), third, a, 1+i)
				err := tx.Lock(ctx, assent.Exclusive(fmt.Sprint("own/", i)).Of("bank-a"))
				if err == nil {
					// The ledger has one open branch at a time: only one transaction executes.
					_, err = tx.Do(ctx, assent.StepOperation{Operation: ops[0], Now: i == 0})
				}
				arrived()
				if err != nil {
					return err
				}
				select {
				case <-dead:
				case <-ctx.Done():
				}
				return tx.Defer(ctx, ops[1].Service, ops[1].Payload, ops[1].Locks...)
			}, assent.WithTries(1), assent.WithTimeout(within), assent.WithIdleTimeout(20*time.Second))
			if err != nil {
				t.Errorf("interactive transaction %s: %v", last, err)
				return
			}
			c.bank.tell(last, "committed", "")
		})
	}
	opened.Wait()
	waiting, preparing := 0, 0
	for waiting == 0 || preparing == 0 {
		for state, n := range map[string]*int{"active": &waiting, "preparing": &preparing} {
			body, err := leader.Get(ctx, "/v1/transactions?page_size=100&state="+state)
			if ctx.Err() != nil || t.Failed() {
				t.Fatalf("%d transactions are waiting for locks, %d are preparing: %v", waiting, preparing, err)
			}
			*n = strings.Count(string(body), map[string]string{"active": `"waits_for":`, "preparing": `"state":"preparing"`}[state])
		}
	}
	leader.Kill()
	over()
	t.Logf("%s was killed with %d transactions waiting for locks and %d preparing", leader.Name, waiting, preparing)
	all.Wait()
	if err := leader.Start(ctx, hashChecks); err != nil {
		t.Fatal(err)
	}
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
	for _, g := range gates {
		g.judge(t)
	}
	body, err := leader.Get(ctx, "/v1/transactions?page_size=100")
	if err != nil {
		t.Fatal(err)
	}
	var list struct{ Transactions []outcome }
	if err := json.Unmarshal(body, &list); err != nil {
		t.Fatal(err)
	}
	for _, o := range list.Transactions {
		if o.Abort != nil {
			t.Errorf("aborted: %+v", o.Abort)
		}
	}
}

// gap is the longest time without a commit between two moments.
func (b *bank) gap(from, to time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	longest, last := time.Duration(0), from
	for _, at := range b.commits {
		if at.Before(from) || at.After(to) {
			continue
		}
		longest, last = max(longest, at.Sub(last)), at
	}
	return max(longest, to.Sub(last))
}
