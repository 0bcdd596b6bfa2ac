package wire

import "github.com/assent-tx/assent/internal/protocol/evidence"

// RecoveryQuery requests a page of the recovery list, or the entry of one transaction.
type RecoveryQuery struct {
	PageToken string `json:"PageToken,omitzero"`
	ID        string `json:"ID,omitzero"` // the page has this transaction alone, even if the list does not
}

// RecoveryPage lists transactions that a restore or a failover has left in question, in the order of their ids.
type RecoveryPage struct {
	Entries       []RecoveryEntry `json:"Entries"`
	NextPageToken string          `json:"NextPageToken,omitzero"`
	Notes         []string        `json:"Notes,omitzero"` // sentences that say what the list may lack
}

// IncompleteNote begins each note that names databases whose losses the list cannot show yet.
const IncompleteNote = "The list is incomplete: "

// RecoveryEntry is what the coordinator and the databases know about one transaction.
type RecoveryEntry struct {
	// Transaction has no branches if the coordinator has no record. Its State is then empty, unless a list of lost commits has it.
	Transaction Transaction      `json:"Transaction"`
	Records     []DatabaseRecord `json:"Records"`
	Unresolved  bool             `json:"Unresolved,omitzero"` // it is listed as a hazard
	Advice      Advice           `json:"Advice"`
}

// DatabaseRecord is what one service's database holds of a transaction.
type DatabaseRecord struct {
	Service string         `json:"Service"`
	Branch  uint32         `json:"Branch"` // or evidence.LocalCommit
	State   evidence.State `json:"State"`
	Listed  bool           `json:"Listed,omitzero"` // among the service's lost commits
	Orphan  string         `json:"Orphan,omitzero"` // the cause, if the sweep reports the branch
}

// Advice is the one thing to do about a RecoveryEntry.
type Advice struct {
	Action   RecoveryAction `json:"Action"`
	Text     string         `json:"Text"`
	Commands []string       `json:"Commands,omitzero"`

	// MayCommit and MayCancel say how an operator may end the prepared branches.
	MayCommit bool `json:"MayCommit,omitzero"`
	MayCancel bool `json:"MayCancel,omitzero"`
	// Kept names the services that have their commit, in order. A cancel leaves their work in place.
	Kept []string `json:"Kept,omitzero"`
	// Unfinished means that the entry must not be resolved in bulk yet.
	Unfinished bool `json:"Unfinished,omitzero"`
}

// RecoveryAction classifies an Advice. The values are part of the API.
type RecoveryAction string

// The actions.
const (
	ActionWait    RecoveryAction = "wait"    // for the coordinator, a database or a local transaction
	ActionCommit  RecoveryAction = "commit"  // the prepared branches
	ActionCancel  RecoveryAction = "cancel"  // likewise
	ActionRepeat  RecoveryAction = "repeat"  // the work that some databases lack
	ActionReverse RecoveryAction = "reverse" // the work that some databases have
	ActionCompare RecoveryAction = "compare" // the application's data, because the records prove too little
	ActionReview  RecoveryAction = "review"  // the actions and messages; the databases agree
	ActionNone    RecoveryAction = "none"
)

// FinishRequest is an operator's request to end the orphans of a transaction.
type FinishRequest struct {
	ID     string
	Commit bool     // or else cancel
	Kept   []string // with a cancel: Advice.Kept, as the operator has seen it
	Reason string
}

// AuditedOrphan is one branch of a FinishRequest that the advice allows.
type AuditedOrphan struct {
	ListedBranch ListedBranch `json:"ListedBranch"` // with a ruling
	Detail       string       `json:"Detail"`
	Reason       string       `json:"Reason"`
}

// EndedByOldClusterReason is the reason of the settlement with which a restored cluster ends a branch that the old cluster had
// ended, and whose record is cleaned up. It is stored in the log, so it must never change.
const EndedByOldClusterReason = "the cluster before the restore had ended the branch, as the service's watermark shows"

// EndedByOldCluster reports whether the branch has that settlement.
func (b *Branch) EndedByOldCluster() bool {
	return b.Settlement != nil && b.Settlement.Reason == EndedByOldClusterReason && b.Hazard == ""
}

// Handled reports whether an operator has settled or resolved the branch, and so may have made its changes by hand.
func (b *Branch) Handled() bool {
	return b.Settlement != nil && !b.EndedByOldCluster() || b.Resolution != ""
}
