package exhaust

import (
	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
)

// Config bounds one search. Each budget limits how often its event occurs in one sequence of choices.
type Config struct {
	Name  string
	Work  []Work
	Large bool // searched only on request

	MaxAppendsInFlight int

	Crashes    int    // the leader crashes; the other node replays the log and takes over
	Depose     int    // the leader is deposed without knowing it yet
	Relead     int    // the driver restarts its leadership in the same term after failed proposals
	Late       int    // entries computed in an earlier term are appended in the current one
	Timeouts   int    // the leader times out a call whose request stays in the network
	Refusals   int    // a call fails to connect and certainly does not reach the participant
	Level      uint32 // level of the log; 0 means the highest
	Doubles    int    // a request is delivered and a duplicate stays in the network
	Deadlines  int    // a transaction's timeout fires
	Resubmits  int    // a submission is retried in a new request
	Conflicts  int    // the same id is submitted with a different body
	Rollbacks  int
	Gets       int
	Cancels    int // a client cancels a waiting request
	Unilateral int // a participant violates the contract by ending or losing a prepared branch
	Settles    int // an operator ends a branch at the participant and then settles it
}

// Work describes one transaction.
type Work struct {
	OnePhase bool
	Branches []Part
	Wait     shard.WaitMode
	// Actions turns the branches with these indexes into actions. Their Votes are their responses to do.
	Actions map[int]*txn.Action
}

// Part describes one branch: its service, the lock mode for its single key, and its possible votes.
type Part struct {
	Service int // 0 or 1
	Mode    lock.Mode
	Votes   []shard.AnswerKind
}

var (
	yes       = []shard.AnswerKind{shard.VoteYes}
	yesNo     = []shard.AnswerKind{shard.VoteYes, shard.VoteNo}
	yesRead   = []shard.AnswerKind{shard.VoteYes, shard.VoteReadOnly}
	any3      = []shard.AnswerKind{shard.VoteYes, shard.VoteNo, shard.VoteReadOnly}
	does      = []shard.AnswerKind{shard.Executed}
	mayRefuse = []shard.AnswerKind{shard.Executed, shard.Refused}
	services  = [2]string{"a", "b"}
)

// transfer returns a transaction with one branch at each service.
func transfer(wait shard.WaitMode, mode lock.Mode, votesA, votesB []shard.AnswerKind) Work {
	return Work{Wait: wait, Branches: []Part{{0, mode, votesA}, {1, mode, votesB}}}
}

// trip returns a transaction with a prepared branch, two actions with a compensation (undo), and one
// action that runs after the commit. Only the second action leaves tombstones.
func trip(votes, first, second []shard.AnswerKind) Work {
	return Work{
		Wait:     shard.WaitCompleted,
		Branches: []Part{{0, lock.X, votes}, {1, lock.X, first}, {1, lock.X, second}, {1, lock.X, does}},
		Actions: map[int]*txn.Action{
			1: {Name: "pay", Kind: txn.Undoable, InOrder: true},
			2: {Name: "book", Kind: txn.Undoable, InOrder: true, Tombstone: true},
			3: {Name: "mail", Kind: txn.Retriable},
		},
	}
}

// single returns a one-phase transaction.
func single(service int, votes []shard.AnswerKind) Work {
	return Work{Wait: shard.WaitDecided, OnePhase: true, Branches: []Part{{service, lock.X, votes}}}
}
