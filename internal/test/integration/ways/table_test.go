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

// TestWays checks each guarantee in each way, with the Go client, three nodes, three shards and PostgreSQL. The subtests are
// named GUARANTEE/WAY.
//
// A one-phase commit cannot abort afterwards, or contradict its own decision. So undo/onephase requires that the transaction
// uses two phases instead, and in hazard/onephase the branch contradicts an operator's settlement.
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
