package sessions

import "github.com/assent-tx/assent/internal/test/sim"

// The situations that a batch of seeds must reach.
var (
	situations sim.Situations

	Committed     = situations.New("transaction committed")
	Aborted       = situations.New("transaction aborted")
	Unknown       = situations.New("transaction of unknown outcome to its client")
	Deadlocked    = situations.New("interactive transaction aborted to end a deadlock")
	Restarted     = situations.New("one-shot transaction restarted to end a deadlock")
	Idle          = situations.New("transaction of a dead client aborted")
	Lost          = situations.New("execution lost")
	Crashed       = situations.New("coordinator crashed")
	Upgraded      = situations.New("retried transaction kept its original age")
	Wounded       = situations.New("transaction wounded by an older one")
	Yielded       = situations.New("locks at another shard released for an older transaction")
	Spread        = situations.New("transaction with locks at several shards")
	Whole         = situations.New("lock on a whole service")
	SpreadGroup   = situations.New("lock on a group whose keys are spread over partitions")
	ParentUpdates = situations.New("update lock on a parent key")
	ReadOnly      = situations.New("read-only vote")
	OnePhase      = situations.New("committed in one phase")
	Revoked       = situations.New("one-phase transaction revoked")
	TooLate       = situations.New("one-phase transaction revoked, but already committed")
	OwnPrepared   = situations.New("own branch prepared by its client")
	OwnLate       = situations.New("own branch kept from preparing by its rollback")
	OwnMissing    = situations.New("commit requested with an own branch that is not prepared")
	NamedGranted  = situations.New("ticket of an own branch that the begin has named")
	NamedAborted  = situations.New("transaction aborted before the response to a begin with an own branch")
	Overloaded    = situations.New("request rejected at a limit")
	Settled       = situations.New("branch settled by an operator")
	Verified      = situations.New("state hash equal to the logged one")
	RanEarly      = situations.New("result of a deferred operation that ran before a later immediate one")
	Granted       = situations.New("lock grant reported to a client")
)

// The situations that only some kinds of run reach.
const (
	Repeated   sim.Situation = "step repeated"
	TimedOut   sim.Situation = "lock wait timed out"
	Expired    sim.Situation = "transaction timed out otherwise"
	OldTerm    sim.Situation = "call of an older term rejected by its participant"
	Untimely   sim.Situation = "id rejected for its timestamp and regenerated from the coordinator's time"
	Moved      sim.Situation = "service removed, to be registered again"
	Questioned sim.Situation = "request for a transaction shared by several clients"
	Unanswered sim.Situation = "request for a shared transaction got no response"
	Absent     sim.Situation = "transaction that never began"
	Commuted   sim.Situation = "reservation made beside that of another transaction"
)
