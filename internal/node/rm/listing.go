package rm

import (
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// MaxListed is how many branches a List call requests, and the most that it accepts.
const MaxListed = 1000

// Listing is one page of the branches that are prepared at a service.
type Listing struct {
	Branches []Prepared
	Next     string // Call.After for the next page; empty on the last page
	Verify   bool   // the service supports Call.Verify

	Problems problem.Listed
	// ChecksStarved means that a check of a local commit has recently got no connection from a pooler.
	ChecksStarved bool
	// Cleanup is set if the service fails to delete old records. Its text is not sanitized.
	Cleanup cleanup.Failure
}

// Prepared is a listed branch.
type Prepared struct {
	Txn     txnid.ID
	Branch  uint32    // 1-based
	Cluster string    // the cluster that prepared it; empty if the service does not know
	Since   time.Time // zero if the service does not report it

	HoldsLocks bool   // no other transaction has used its data since its prepare
	DecidedBy  string // Call.DecidedBy of its prepare, if the service has stored that
}

const maxClusterBytes = 64

// Add validates a branch as the service reported it, and appends it.
func (l *Listing) Add(transaction string, branch uint32, cluster string, sinceMs, ageMs int64, holdsLocks bool, decidedBy string) error {
	id, err := txnid.Parse(transaction)
	switch {
	case err != nil:
		return fmt.Errorf("transaction %.64q: %w", transaction, err)
	case branch == 0:
		return fmt.Errorf("transaction %s has no branch number", id)
	case len(l.Branches) == MaxListed:
		return fmt.Errorf("more than the %d branches that were requested", MaxListed)
	}
	b := Prepared{Txn: id, Branch: branch, Cluster: Printable(cluster, maxClusterBytes), HoldsLocks: holdsLocks}
	b.DecidedBy = Printable(decidedBy, localcommit.MaxDeciderBytes)
	// The age does not depend on the service's clock being right. Either way the time stays
	// between 1970 and now, which every encoding can represent.
	switch now := time.Now().UnixMilli(); {
	case ageMs > 0 && ageMs < now:
		b.Since = time.UnixMilli(now - ageMs)
	case sinceMs > 0:
		b.Since = time.UnixMilli(min(sinceMs, now))
	}
	l.Branches = append(l.Branches, b)
	return nil
}
