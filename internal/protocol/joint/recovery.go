package joint

import (
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// Branch is a prepared branch.
type Branch struct {
	Name
	Age time.Duration // by the clock of its database, or on MySQL since the time in its id
}

// Stuck is a branch that its agent has tried to end, and that is still prepared.
type Stuck struct {
	Branch
	Cause  Cause
	Detail string // the explanation of the check, or an error
}

// Cause is what a check has found, or why a branch is stuck.
type Cause string

// The causes of a check, as the API spells them.
const (
	Marked       Cause = "marked"       // the decider has committed
	Unmarked     Cause = "unmarked"     // the decider has no mark, and will accept none
	Open         Cause = "open"         // the decider's transaction has inserted its mark, and has not ended
	Silent       Cause = "silent"       // no node or no instance of the decider has responded, or the cluster is paused
	Unregistered Cause = "unregistered" // there is no such service, or it checks no local commits
	Replaced     Cause = "replaced"     // the service now has another identity
	Unsupported  Cause = "unsupported"  // an instance of the decider, or a node, is too old
)

// The causes that only the branch's agent can find.
const (
	OtherCluster Cause = "other_cluster" // the name has another cluster than the database
	Unfinished   Cause = "unfinished"    // the branch's database fails a statement, such as COMMIT PREPARED
)

// Explain describes the cause of a check at the service decider. failure says why the check was Silent.
func (c Cause) Explain(decider, failure string) string {
	switch c {
	case Marked:
		return "the database of " + decider + " has committed it"
	case Unmarked:
		return "the database that the agent of " + decider + " uses has not committed it, and no longer can"
	case Open:
		return "its transaction is still open in the database of " + decider
	case Unregistered:
		return "no agent that checks local commits is registered as " + decider
	case Replaced:
		return "the service " + decider + " is registered with another database"
	case Unsupported:
		return "not every instance of " + decider + " supports joint commits: upgrade all nodes, and all agents of that service. " +
			"A MySQL database that prepares also needs XA_RECOVER_ADMIN for its agent, and MariaDB cannot prepare"
	default:
		return decider + " cannot be checked (" + failure + ")"
	}
}

// Ruling returns what a check with this cause allows. A branch waits for any obstacle to go away. A probe instead gets no
// ruling if the configuration is wrong, which stops the joint commits of its application.
func (c Cause) Ruling(probe bool) localcommit.Ruling {
	switch {
	case c == Marked:
		return localcommit.MustCommit
	case c == Unmarked:
		return localcommit.MustRollBack
	case probe && (c == Unregistered || c == Replaced || c == Unsupported):
		return localcommit.NoRuling
	}
	return localcommit.MustWait
}
