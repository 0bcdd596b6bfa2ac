package driver

import "github.com/assent-tx/assent/internal/shard"

// hash hashes a captured state outside the loop, and returns the result to the shard as an event.
func (r *runner) hash(c shard.Capture) {
	r.n.loops.Go(func() {
		done := &shard.Hashed{Index: c.Index, Hash: c.State.Hash()}
		select {
		case r.inbox <- request{ev: done}:
		case <-r.n.stop:
		}
	})
}
