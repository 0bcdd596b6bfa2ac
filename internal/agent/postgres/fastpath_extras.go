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
	watched         bool // the statements lift the lock timeout
}

// fastPathTimeouts holds what depends on the agent's timeouts.
type fastPathTimeouts struct {
	lock        time.Duration
	checkIfSlow string
}

func newFastPathTimeouts(lock time.Duration) fastPathTimeouts {
	return fastPathTimeouts{lock, pghandler.Check(pghandler.SinceBegin, lock)}
}

// extras returns what a branch needs. pooled is nil for a direct connection.
//
// Deferred constraints would run within PREPARE TRANSACTION, after which it is too late for pghandler.Check. So
// checkConstraints runs them earlier, unless the user has deferred triggers. If such a trigger posts two legs under a deferred
// check, checkConstraints would check the first leg by itself.
func (t fastPathTimeouts) extras(facts schemaFacts, pooled *sharedSession, key pghandler.Key) (e extras) {
	switch {
	case !facts.noHandlers:
		e.before, e.watched = []string{key.Lift(t.lock)}, true
	case facts.defersTriggers: // how long the triggers will take is not known yet
		e.after = []agentlink.Statement{{SQL: pghandler.CheckChanged, Params: [][]byte{[]byte(facts.searched)}}}
	default:
		e.after = []agentlink.Statement{{SQL: checkConstraints}, {SQL: t.checkIfSlow}}
	}
	if pooled != nil && !facts.noFunctions { // the pooler keeps the server session until the round trip ends
		e.before, e.cleanUp = append(e.before, pooled.stashSettings()), []string{restoreStashed, releaseLocks}
	}
	if pooled != nil && e.watched {
		e.cleanUp = append(e.cleanUp, key.Barrier())
	}
	return e
}
