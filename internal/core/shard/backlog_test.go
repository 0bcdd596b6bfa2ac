package shard

import "testing"

// A node that is short of CPU time appends in batches of very different sizes, even if its clients wait for their responses.
func TestUnevenAppendsAreNoOverloadUntilRecordsWaitLong(t *testing.T) {
	const budgetUs = 10_000_000 / nodeWaits
	for _, c := range []struct {
		cause    string
		waitedUs int64
		rejected bool
	}{
		{CauseNode, 220_000, false},
		{CauseNode, 600_000, true},
		{CauseService, 220_000, true},
	} {
		s := &Shard{}
		s.backlogs.byQueue = map[queueID]*backlog{}
		b := s.backlog(queueID{cause: c.cause})
		b.length, b.baseUs, b.waitUs = 260, 120_000, c.waitedUs
		b.periods = []period{{served: 40, entered: 180, tookUs: 295_000}, {served: 130, entered: 260, tookUs: 300_000}}
		if waitUs, limitUs := b.judge(1, budgetUs, user{}); (waitUs > limitUs) != c.rejected {
			t.Errorf("%+v: a wait of %d µs is predicted, with a limit of %d", c, waitUs, limitUs)
		}
	}
}
