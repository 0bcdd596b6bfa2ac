package wire

import "time"

// DecidedBy names the database whose local commit decides a submission.
type DecidedBy struct {
	Service     string         `json:"Service"`
	Locks       []DeclaredLock `json:"Locks,omitempty"`
	IdleTimeout time.Duration  `json:"IdleTimeout,omitzero"` // from the mark until the check; 0 means the default
}

// LocalStillOpen is the LastError of a check that has found the local transaction open.
const LocalStillOpen = "the local transaction is still open"

// LocalCheck returns the check of a transaction with decided_by, and nil for any other transaction.
func (t *Transaction) LocalCheck() *Branch {
	last := len(t.Branches) - 1
	if t.Interactive || last < 0 || t.Branches[last].When != "check" {
		return nil
	}
	return &t.Branches[last]
}
