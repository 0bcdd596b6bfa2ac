package wire

import (
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// OrphanQuery asks what the deciding database allows for a transaction's orphans.
type OrphanQuery struct {
	ID        string
	DecidedBy string   // as the branch has stored it; may be empty
	Skip      []string // services that count as silent without a call

	// Identity is set for a joint commit, and is that of DecidedBy. Probe then says that an application tests its setup.
	Identity string
	Probe    bool
	XA       bool // the probed database will prepare XA branches

	// These replace DecidedBy and Identity for a joint.XID.
	DeciderDigest, DeciderCluster string
}

// IsJoint reports whether q is about a joint commit.
func (q *OrphanQuery) IsJoint() bool { return q.Identity != "" || q.DeciderDigest != "" }

// OrphanCheck is the response to an OrphanQuery.
type OrphanCheck struct {
	Ruling  localcommit.Ruling
	Cause   string   // one of the causes of an Orphan that concern marks; empty with NoRuling
	Service string   // the deciding service, if it is known
	Error   string   // why a database has not responded
	Silent  []string // the services of those databases

	Joint joint.Cause // what the check of a joint commit has found; empty for any other check
}

// Explanation says what has led to the ruling. It is empty if every database has responded, and none has a say.
func (c *OrphanCheck) Explanation() string {
	switch {
	case c.Joint != "":
		return c.Joint.Explain(c.Service, c.Error)
	case c.Cause == OrphanMarked:
		return "its local transaction has committed in the database of " + c.Service
	case c.Cause == OrphanUnmarked:
		return "its local transaction has not committed in the database of " + c.Service + ", and no longer can"
	case c.Cause == OrphanMarkOpen:
		return "its local transaction is still open in the database of " + c.Service
	case c.Cause == OrphanMarkForgotten:
		return "the database of " + c.Service + " shows no mark for it, but may have cleaned one up, or is no longer checked"
	case c.Cause == OrphanMarkLost:
		return "the database of " + c.Service + " has lost its local commit"
	case c.Error == "":
		return ""
	case c.Service != "":
		return fmt.Sprintf("%s decides it, and cannot be checked (%s)", c.Service, c.Error)
	}
	return fmt.Sprintf("not every database was searched for its local commit (%s)", c.Error)
}
