package rest

import (
	"encoding/json/jsontext"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// SubmitBody is the body of POST /v1/transactions.
type SubmitBody struct {
	ID         *string         `json:"id,omitzero"`
	Operations []OperationBody `json:"operations"`
	Timeout    Duration        `json:"timeout,omitzero"`
	Wait       string          `json:"wait,omitzero"`

	IdempotencyKey *string           `json:"idempotency_key,omitzero"`
	Labels         map[string]string `json:"labels,omitempty"`

	DecidedBy   *DecidedByBody `json:"decided_by,omitzero"`
	IdleTimeout Duration       `json:"idle_timeout,omitzero"`
}

// DecidedByBody names the database whose local commit decides a submission.
type DecidedByBody struct {
	Service    string     `json:"service"`
	Locks      []LockBody `json:"locks,omitempty"`
	FailFast   bool       `json:"fail_fast,omitzero"`
	OrderLater bool       `json:"order_later,omitzero"`
}

// KeyOutcome is the response to GET /v1/transactions:outcome.
type KeyOutcome struct {
	State       wire.KeyState `json:"state"`
	Transaction *Transaction  `json:"transaction,omitzero"`
	KnownSince  Time          `json:"known_since"`
	Identity    string        `json:"identity,omitzero"`
}

// Mark is the statement that the client runs in that local transaction.
type Mark struct {
	SQL        string `json:"sql"`
	NeedsOrder bool   `json:"needs_order,omitzero"`
}

// OperationBody is one operation.
type OperationBody struct {
	Service string         `json:"service"`
	Payload jsontext.Value `json:"payload,omitzero"`
	Locks   []LockBody     `json:"locks,omitempty"`

	Action   string   `json:"action,omitzero"`
	Name     string   `json:"name,omitzero"`
	After    []string `json:"after,omitzero"` // nil means the default order; empty means no dependencies
	When     string   `json:"when,omitzero"`
	Delay    Duration `json:"delay,omitzero"`
	Attempts *uint32  `json:"attempts,omitzero"`
	Order    *string  `json:"order,omitzero"`
}

// ResolveBody is the body of POST /v1/transactions/{id}/resolve.
type ResolveBody struct {
	Note        string `json:"note"`
	AfterCommit string `json:"after_commit,omitzero"` // run or drop
	NoEffect    bool   `json:"no_effect,omitzero"`
}

// SettleBody is the body of POST /v1/transactions/{id}/branches/{branch}:settle.
type SettleBody struct {
	Outcome string `json:"outcome"`
	Reason  string `json:"reason"`
	DryRun  bool   `json:"dry_run,omitzero"`
	Force   bool   `json:"force,omitzero"`
}

// Transaction is the response that describes a transaction.
type Transaction struct {
	ID        string        `json:"id"`
	State     wire.TxnState `json:"state"`
	Abort     *Abort        `json:"abort,omitzero"`
	Branches  []Branch      `json:"branches"`
	OnePhase  bool          `json:"one_phase,omitzero"`
	Hazard    bool          `json:"hazard,omitzero"`
	Replayed  bool          `json:"replayed,omitzero"`
	Timeout   Duration      `json:"timeout,omitzero"`
	WaitsFor  *LockWait     `json:"waits_for,omitzero"`
	BeganAt   Time          `json:"began_at,omitzero"`
	GrantedAt Time          `json:"granted_at,omitzero"`
	DecidedAt Time          `json:"decided_at,omitzero"`
	EndedAt   Time          `json:"ended_at,omitzero"`

	Interactive bool     `json:"interactive,omitzero"`
	IdleTimeout Duration `json:"idle_timeout,omitzero"`
	Age         Time     `json:"age,omitzero"`
	Releases    []string `json:"releases,omitempty"` // only in the response to :settle
	Owner       string   `json:"owner,omitzero"`
	Restored    bool     `json:"restored,omitzero"`

	IdempotencyKey string `json:"idempotency_key,omitzero"`
	KeyFreeable    bool   `json:"key_freeable,omitzero"`
	KeyFreed       bool   `json:"key_freed,omitzero"`

	Labels      map[string]string `json:"labels,omitempty"`
	Keys        []ServiceLockBody `json:"keys,omitempty"`
	KeysOmitted bool              `json:"keys_omitted,omitzero"`
	Archived    bool              `json:"archived,omitzero"`

	LockedServices []string `json:"locked_services,omitempty"`

	ResultsOmitted bool `json:"results_omitted,omitzero"` // and so are the branches

	HiddenBranches int `json:"hidden_branches,omitzero"`

	ReadyAt           Time  `json:"ready_at,omitzero"`
	AwaitsLocalCommit bool  `json:"awaits_local_commit,omitzero"`
	Mark              *Mark `json:"mark,omitzero"` // only in the response to a submission

	LockPartitions      map[string]uint32 `json:"lock_partitions,omitempty"`       // only in the response to a submission
	LockPartitionDepths map[string]uint32 `json:"lock_partition_depths,omitempty"` // likewise
	Warnings            []string          `json:"warnings,omitempty"`              // only in the response to a submission or a begin

	Tickets []jsontext.Value `json:"tickets,omitempty"` // only in the response to a begin with own branches
}

// Abort says why a transaction aborted.
type Abort struct {
	Reason   string `json:"reason"`
	Message  string `json:"message"`
	Service  string `json:"service,omitzero"`
	Retry    bool   `json:"retry,omitzero"`
	Code     string `json:"code,omitzero"`
	Position *int   `json:"position,omitzero"`
}

// Branch is the part of a transaction at one service.
type Branch struct {
	ID         string           `json:"id"`
	Service    string           `json:"service"`
	State      wire.BranchState `json:"state"`
	Vote       string           `json:"vote,omitzero"`
	Results    []jsontext.Value `json:"results,omitempty"`
	Operations uint32           `json:"operations"`
	Attempts   uint32           `json:"attempts,omitzero"`
	LastError  string           `json:"last_error,omitzero"`
	Hazard     string           `json:"hazard,omitzero"`
	Resolution string           `json:"resolution,omitzero"`

	ResultsOmitted bool `json:"results_omitted,omitzero"` // not available, too large, or the caller may not see them

	RetryAt    Time             `json:"retry_at,omitzero"`
	Settlement *Settlement      `json:"settlement,omitzero"`
	Payloads   []jsontext.Value `json:"payloads,omitempty"`

	Action string         `json:"action,omitzero"`
	When   string         `json:"when,omitzero"` // before_commit, after_commit or check
	Result jsontext.Value `json:"result,omitzero"`

	FailingSince Time     `json:"failing_since,omitzero"`
	Order        string   `json:"order,omitzero"`
	OrderKeys    []string `json:"order_keys,omitempty"`
	Queued       bool     `json:"queued,omitzero"` // it waits for an earlier action with the same order key
	QueuedBehind string   `json:"queued_behind,omitzero"`
	Own          bool     `json:"own,omitzero"`
}

// RetryResult is the response to POST /v1/transactions/{id}/branches/{branch}:retry.
type RetryResult struct {
	Transaction *Transaction `json:"transaction"`
	Asked       uint32       `json:"asked"` // 0 if the branch had no call to retry
	Answered    uint32       `json:"answered"`
	Error       string       `json:"error,omitzero"`
}

// Settlement is how an operator ended a branch.
type Settlement struct {
	Outcome string `json:"outcome"`
	Reason  string `json:"reason"`
	At      Time   `json:"at,omitzero"`
}

// TransactionList is one page of transactions.
type TransactionList struct {
	Transactions  []Transaction    `json:"transactions"`
	NextPageToken string           `json:"next_page_token,omitzero"`
	History       *HistoryCoverage `json:"history,omitzero"` // nil if the list has no archived transactions
}
