package postgres

import (
	"time"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/internal/sdk/pghandler"
)

// A plain INSERT, UPDATE or DELETE can still run the user's functions, for example as triggers. The fast path therefore
// sends further statements in its round trip, which do what the SDK's path does in several:
//
//	BEGIN, outcome row, before, the work, after, Settle, PREPARE TRANSACTION, cleanUp

// extras holds those statements.
type extras struct {
	before, cleanUp []string
	after           []agentlink.Statement
	// limit bounds PREPARE TRANSACTION, if the server does not bound its lock waits. Otherwise it is 0.
	limit time.Duration
}

// fastPathTimeouts holds what depends on the agent's timeouts.
type fastPathTimeouts struct {
	lift, checkIfSlow string
	statement         time.Duration
}

func newFastPathTimeouts(lock, statement time.Duration) fastPathTimeouts {
	return fastPathTimeouts{pghandler.Lift(lock), pghandler.Check(pghandler.SinceBegin, lock), statement}
}

// extras returns what a branch needs. pooled is nil for a direct connection.
//
// Deferred constraints would run within PREPARE TRANSACTION, where no statement timeout applies, and after which it is too
// late for pghandler.Check. So checkConstraints runs them earlier, unless the user has deferred triggers. If such a trigger
// posts two legs under a deferred check, checkConstraints would check the first leg by itself.
func (t fastPathTimeouts) extras(facts schemaFacts, pooled *sharedSession) (e extras) {
	switch {
	case facts.noHandlers && facts.defersTriggers: // how long the triggers will take is not known yet
		e.after = []agentlink.Statement{{SQL: pghandler.CheckChanged, Params: [][]byte{[]byte(facts.searched)}}}
	case facts.noHandlers:
		e.after = []agentlink.Statement{{SQL: checkConstraints}, {SQL: t.checkIfSlow}}
	case facts.defersTriggers:
		e.before, e.limit = []string{t.lift}, t.statement
	default:
		e.before, e.after = []string{t.lift}, []agentlink.Statement{{SQL: checkConstraints}}
	}
	if pooled != nil && !facts.noFunctions { // the pooler keeps the server session until the round trip ends
		e.before, e.cleanUp = append(e.before, pooled.stashSettings()), []string{restoreStashed, releaseLocks}
	}
	return e
}
