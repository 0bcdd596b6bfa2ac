//go:build integration

package ways

import "testing"

// guarantees has one scenario for each guarantee. A cell is one scenario, run in one way.
var guarantees = []struct {
	name     string
	scenario func(*cell)
}{
	{"atomic", atomicAcrossKilledLeaders},
	{"id", repeatedIDRunsOnce},
	{"key", repeatedKeyRunsOnce},
	{"follower", followersRespondLikeTheLeader},
	{"serial", serializableAcrossShards},
	{"undo", actionIsUndone},
	{"validate", messageIsValidated},
	{"order", messagesFollowCommitsInOrder},
	{"hazard", hazardHoldsMessages},
	{"drain", drainLetsTransactionsFinish},
}

func TestWays(t *testing.T) {
	s := startSystem(t)
	for _, g := range guarantees {
		for _, w := range ways {
			if !t.Run(g.name+"/"+w.name, func(t *testing.T) { g.scenario(s.newCell(t, w)) }) {
				return // its open transactions would make later cells fail too
			}
		}
	}
}
