package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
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

// A leader is paused under load until a successor has finished its open transactions. It then
// resumes as a stale leader, with calls in flight. Every transfer must match its reported
// outcome, and no branch may be both committed and rolled back.
func TestResumedStaleLeaderChangesNoOutcome(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c, gates := twoBooks(ctx, t, 1)
	l, working := c.newLoad(ctx)
	c.oneShots(working, l, 8)
	c.stepByStep(working, l, 3, deferred)
	for range 3 {
		if err := c.bank.progress(ctx, 30); err != nil {
			t.Fatal(err)
		}
		zombie, err := c.AwaitLeader(ctx, 0, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(rand.N(50 * time.Millisecond)) // pause at a random point
		zombie.Pause()
		next, err := c.AwaitLeader(ctx, 0, zombie)
		if err != nil {
			zombie.Resume()
			t.Fatal(err)
		}
		err = c.bank.progress(ctx, 30)
		zombie.Resume()
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s was paused, and %s took over", zombie.Name, next.Name)
	}
	if err := c.bank.progress(ctx, 50); err != nil {
		t.Fatal(err)
	}
	l.stop()
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
	late := 0
	for _, g := range gates {
		late += g.judge(t)
	}
	t.Logf("%d calls came from a leader after its successor's", late)
	if c.bank.aborted.Load() > 0 { // no participant refuses, and a new leader must not abort anything
		t.Errorf("transfers were aborted: %v", c.bank.reasons)
	}
}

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

// During a rolling restart under load, a client that fails over to the next node sees no
// error, and no transaction aborts.
func TestRollingRestartAbortsNothing(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c, _ := twoBooks(ctx, t, 2)
	l, working := c.newLoad(ctx)
	c.oneShots(working, l, 6)
	c.stepByStep(working, l, 3, deferred)
	if err := c.bank.progress(ctx, 30); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	for _, n := range c.Nodes {
		led := time.Now()
		if code := n.Terminate(); code != 0 {
			t.Errorf("%s ended with exit code %d", n.Name, code)
		}
		ended := time.Now()
		if err := c.bank.progress(ctx, 20); err != nil {
			t.Fatal(err)
		}
		if err := n.Start(ctx, hashChecks); err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: ended in %v, ready again after %v", n.Name, ended.Sub(led).Round(time.Millisecond), time.Since(led).Round(time.Millisecond))
		if err := c.bank.progress(ctx, 20); err != nil {
			t.Fatal(err)
		}
	}
	end := time.Now()
	l.stop()
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
	t.Log("longest time without a commit:", c.bank.gap(start, end).Round(time.Millisecond), "-", c.caller.seen())
	if c.bank.aborted.Load() > 0 {
		t.Errorf("transactions were aborted: %v", c.bank.reasons)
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
