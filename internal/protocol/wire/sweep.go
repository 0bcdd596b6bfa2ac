package wire

import (
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// Orphan is a branch that stays prepared at a service although no transaction will end it.
type Orphan struct {
	Service     string    `json:"Service"`
	Transaction string    `json:"Transaction"`
	Branch      uint32    `json:"Branch"`
	Cause       string    `json:"Cause"`            // why the sweep has not ended it: one of the constants below
	Cluster     string    `json:"Cluster,omitzero"` // with OrphanOtherCluster
	Since       time.Time `json:"Since"`            // when it was prepared; zero if unknown
	Error       string    `json:"Error,omitzero"`   // why the sweep's check, rollback or commit failed

	HoldsLocks bool   `json:"HoldsLocks,omitzero"` // see rm.Prepared
	DecidedBy  string `json:"DecidedBy,omitzero"`  // the deciding service, if it is known
}

// The causes of an Orphan.
const (
	OrphanCommitted      = "committed"       // its transaction has committed
	OrphanExpired        = "expired"         // the outcome of its transaction is no longer known
	OrphanUnrecorded     = "unrecorded"      // this cluster prepared it, but the log has lost its record
	OrphanOtherCluster   = "other_cluster"   // another cluster prepared it
	OrphanUnnamedCluster = "unnamed_cluster" // the listing does not say which cluster prepared it
	OrphanOtherService   = "other_service"   // its transaction has aborted, but records it as another service's
	OrphanRestored       = "restored"        // its transaction has aborted after a restore, but the old cluster may have committed it
	OrphanRollbackFailed = "rollback_failed" // its transaction has aborted, and the rollback did not end it

	OrphanMarked        = "marked"         // the deciding database has its mark
	OrphanUnmarked      = "unmarked"       // the check has said no
	OrphanMarkOpen      = "mark_open"      // its local transaction has run the mark, and has not ended
	OrphanMarkForgotten = "mark_forgotten" // no mark was found, but one may have been deleted or be unreadable
	OrphanMarkLost      = "mark_lost"      // its transaction has committed, but the deciding database has lost the mark
	OrphanUnchecked     = "unchecked"      // a database that may decide it does not respond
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

	Ruling localcommit.Ruling `json:"Ruling,omitzero"` // MustCommit or MustRollBack if a check has decided, and otherwise empty
}
