package driver_test

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Each retry of the LEAD record supersedes the one before, so retries must not keep outpacing the log.
func TestLeaderTakesOverOnASlowLog(t *testing.T) {
	t.Parallel()
	s := &system{t: t, dir: t.TempDir(), shards: 1, beforeApply: func() { time.Sleep(700 * time.Millisecond) }}
	s.launch()
	t.Cleanup(s.close)
	testkit.Await(s.t, "the shard leads", func() bool { return s.driver.Shard(0).Leading })
}
