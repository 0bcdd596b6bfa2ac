//go:build integration

package e2e

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"
)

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
