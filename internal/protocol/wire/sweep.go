package wire

import "time"

// Orphan is a branch that stays prepared at a service although no transaction will end it.
type Orphan struct {
	Service     string    `json:"Service"`
	Transaction string    `json:"Transaction"`
	Branch      uint32    `json:"Branch"`
	Cause       string    `json:"Cause"`            // why the sweep has not ended it: one of the constants below
	Cluster     string    `json:"Cluster,omitzero"` // with OrphanOtherCluster
	Since       time.Time `json:"Since"`            // when it was prepared; zero if unknown
	Error       string    `json:"Error,omitzero"`   // why the sweep's rollback or commit failed

	HoldsLocks bool `json:"HoldsLocks,omitzero"` // see rm.Prepared
}

// The causes of an Orphan.
const (
	OrphanCommitted      = "committed"       // its transaction has committed
	OrphanExpired        = "expired"         // the outcome of its transaction is no longer known
	OrphanOtherCluster   = "other_cluster"   // another cluster prepared it
	OrphanUnnamedCluster = "unnamed_cluster" // the listing does not say which cluster prepared it
	OrphanOtherService   = "other_service"   // its transaction has aborted, but records it as another service's
	OrphanRestored       = "restored"        // its transaction has aborted after a restore, but the old cluster may have committed it
	OrphanRollbackFailed = "rollback_failed" // its transaction has aborted, and the rollback did not end it
)

// SweepError describes why the latest sweep of a service failed.
type SweepError struct {
	Service string    `json:"Service"`
	Error   string    `json:"Error"`
	Since   time.Time `json:"Since"` // time of the first of the consecutive failures
}

// ListedBranch is a branch that a service lists as prepared.
type ListedBranch struct {
	Service     string `json:"Service"`
	Generation  uint64 `json:"Generation"` // of the service's registration
	Transaction string `json:"Transaction"`
	Branch      uint32 `json:"Branch"`
	HoldsLocks  bool   `json:"HoldsLocks,omitzero"` // see rm.Prepared
}
