package rm

import (
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Probe returns a call that only shows whether an instance can use its server. It is a status call that requests
// evidence for no branch, or else a listing. The caller adds the fields about the service and the cluster.
func Probe(instance string, hasStatus bool) *Call {
	c := &Call{Phase: List, Only: []string{instance}, Verify: &evidence.Request{}}
	if hasStatus {
		c.Phase, c.Txn, c.Branch, c.Attempt = Status, txnid.Floor(1), 1, 1 // no transaction has this id
	}
	return c
}

// IsProbe reports whether the call is like those of Probe.
func (c *Call) IsProbe() bool { return c.Verify != nil && len(c.Verify.Branches) == 0 }
