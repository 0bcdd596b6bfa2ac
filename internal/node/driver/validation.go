package driver

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/rm"
)

// The queue gives a validation up 1/sendMargin of its wait before the shard does. Under a flood, every validation is sent
// at the last moment, and its turn would be wasted if the shard learned of that too late.
const sendMargin = 20

// validationWatcher reports to a shard how long its validation stays in the node's queue.
type validationWatcher struct {
	runner *runner
	queued shard.ValidationQueued
}

// watchValidation limits the wait of a validation in the node's queue. paced is true if the service has a declared rate.
func (r *runner) watchValidation(c *shard.Call, out *rm.Call, paced bool) {
	waitUs := c.TimeLeftUs
	if !paced { // only slots can be scarce, and a receiver that hangs may occupy them all
		waitUs = shard.ValidationUs
	}
	out.TimeLeftUs = waitUs - waitUs/sendMargin
	out.Watcher = &validationWatcher{r, shard.ValidationQueued{ID: c.ID, Branch: c.Branch, Term: c.Term, MaxWaitUs: waitUs}}
}

// Queued implements rm.Watcher. It runs on the shard's loop, which handles pending events before it reads its inbox.
func (w *validationWatcher) Queued() { w.runner.pending = append(w.runner.pending, &w.queued) }

// Sent implements rm.Watcher.
func (w *validationWatcher) Sent() {
	select {
	case w.runner.inbox <- request{ev: &shard.ValidationSent{ID: w.queued.ID, Branch: w.queued.Branch, Term: w.queued.Term}}:
	case <-w.runner.d.stop:
	}
}
