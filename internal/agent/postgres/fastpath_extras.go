package postgres

import (
	"time"

	"github.com/assent-tx/assent/internal/sdk/pghandler"
)

// A plain INSERT, UPDATE or DELETE can still run the user's functions, for example as triggers. The fast path therefore
// sends further statements in its round trip, which do what the SDK's path does in several:
//
//	BEGIN, outcome row, before, the work, after, Settle, PREPARE TRANSACTION, cleanUp

// extras holds the texts of those statements.
type extras struct{ before, after, cleanUp []string }

// fastPathTexts holds the statements that depend on the agent's lock timeout.
type fastPathTexts struct{ liftTimeout, checkIfSlow string }

func newFastPathTexts(lockTimeout time.Duration) fastPathTexts {
	return fastPathTexts{pghandler.Lift(lockTimeout), pghandler.Check(pghandler.SinceBegin, lockTimeout)}
}

var checkAlways = pghandler.Check(pghandler.SinceBegin, 0)

// extras returns the statements that a schema needs. pooled is nil for a direct connection.
func (t fastPathTexts) extras(facts schemaFacts, pooled *sharedSession) (e extras) {
	// Deferred triggers would otherwise run within PREPARE TRANSACTION, where no statement timeout applies, and after which
	// it is too late for a check.
	switch {
	case !facts.noHandlers:
		e.before, e.after = []string{t.liftTimeout}, []string{checkConstraints}
	case facts.defersTriggers:
		// Leave them to PREPARE TRANSACTION after all, because checkConstraints would also check each statement inside
		// such a trigger by itself. How long they will take is unknown, so the check cannot depend on the time.
		e.after = []string{checkAlways}
	default:
		e.after = []string{checkConstraints, t.checkIfSlow}
	}
	if pooled != nil && !facts.noFunctions { // the pooler keeps the server session until the round trip ends
		e.before, e.cleanUp = append(e.before, pooled.stashSettings()), []string{restoreStashed, releaseLocks}
	}
	return e
}
