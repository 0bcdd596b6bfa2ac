package driver_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The state is hashed off the event loop. The next check is due only after the hash is logged,
// so growth of an idle log shows that checks complete. Replay compares the logged hashes, and
// a mismatch would set the replica aside.
func TestStateHashesAreLoggedAndVerifiedOnReplay(t *testing.T) {
	s := start(t, func(c *shard.Config) { c.HashCheckIntervalUs, c.HashCheckEntries = 1_000, 1 })
	s.register(newFake(t, "a"), nil)
	for range 2 {
		s.submit(wire.Submission{Operations: []wire.Operation{op("a", "k")}})
		before := s.driver.Health().Shards[0].Applied
		testkit.Await(s.t, "the log grows by comparisons", func() bool { return s.driver.Health().Shards[0].Applied >= before+20 })
		s.restart()
	}
}
