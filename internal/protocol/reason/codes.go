// Code generated from internal/protocol/reason/reasons.yaml by go test ./internal/protocol/reason -update. DO NOT EDIT.

package reason

// Reasons for rejecting a request. Except with OutcomeUnknown, nothing was stored.
const (
	InvalidJSON            Code = "INVALID_JSON"             // malformed, trailing data or duplicate names
	UnknownField           Code = "UNKNOWN_FIELD"            // a field that the contract does not have
	InvalidField           Code = "INVALID_FIELD"            // a field with an invalid value
	InvalidDuration        Code = "INVALID_DURATION"         // not a duration, or out of range
	InvalidKey             Code = "INVALID_KEY"              // malformed lock key
	InvalidLabel           Code = "INVALID_LABEL"            // a malformed label, or too many or too large labels
	InvalidTime            Code = "INVALID_TIME"             // neither a time nor an age, or an empty range
	InvalidCursor          Code = "INVALID_CURSOR"           // a history cursor that is malformed, or from another cluster
	StaleCursor            Code = "STALE_CURSOR"             // a history cursor from before a restore
	HistoryUnavailable     Code = "HISTORY_UNAVAILABLE"      // history is turned off or has failed at the node that would serve it
	InvalidURL             Code = "INVALID_URL"              // an unsupported scheme, or a URL with userinfo or fragment
	RequestTooLarge        Code = "REQUEST_TOO_LARGE"        // body over the limit
	UnsupportedContent     Code = "UNSUPPORTED_MEDIA"        // a body that is not plain JSON
	NotFound               Code = "NOT_FOUND"                // no such transaction, service or path
	MethodNotAllowed       Code = "METHOD_NOT_ALLOWED"       // the path exists, the method does not
	CrossOrigin            Code = "CROSS_ORIGIN"             // sent by a web page of another origin
	UnknownHost            Code = "UNKNOWN_HOST"             // a loopback request names a foreign host
	WrongCluster           Code = "WRONG_CLUSTER"            // the request names a different cluster
	Unauthenticated        Code = "UNAUTHENTICATED"          // missing or invalid credentials; a 401 may have a more specific reason
	PermissionDenied       Code = "PERMISSION_DENIED"        // the identity has no role that allows this
	NotOwner               Code = "NOT_OWNER"                // another identity began the transaction
	RateLimited            Code = "RATE_LIMITED"             // the identity begins too many transactions; retry later
	InvalidID              Code = "INVALID_ID"               // not a canonical UUIDv7
	IDFromFuture           Code = "ID_FROM_FUTURE"           // timestamp more than 60 s ahead of the coordinator
	IDExpired              Code = "ID_EXPIRED"               // too old to have a record; it ran once or never
	IDConflict             Code = "ID_CONFLICT"              // same id, different body
	IdempotencyKeyInUse    Code = "IDEMPOTENCY_KEY_IN_USE"   // another transaction with the key is still open
	IdempotencyKeyConflict Code = "IDEMPOTENCY_KEY_CONFLICT" // same idempotency key, different operations
	IdempotencyKeyHazard   Code = "IDEMPOTENCY_KEY_HAZARD"   // the key's transaction aborted with a hazard
	DuplicateLine          Code = "DUPLICATE_LINE"           // an earlier line of the same batch has this id
	EmptyOperations        Code = "EMPTY_OPERATIONS"         // a transaction without operations
	TooManyOperations      Code = "TOO_MANY_OPERATIONS"      // more operations than the limit
	TooManyKeys            Code = "TOO_MANY_KEYS"            // more lock keys than the limit
	KeysRequired           Code = "KEYS_REQUIRED"            // the service was registered with require_keys
	AlreadyCommitted       Code = "ALREADY_COMMITTED"        // rollback requested after the commit decision
	OnePhasePending        Code = "ONE_PHASE_PENDING"        // waiting for the participant's response, which alone decides
	OutcomeUnknown         Code = "OUTCOME_UNKNOWN"          // the request may have taken effect; look up the id
	NotInteractive         Code = "NOT_INTERACTIVE"          // step or commit of a one-shot transaction
	CannotExecute          Code = "CANNOT_EXECUTE"           // "when": "now" at a service without an execute endpoint
	CannotOwn              Code = "CANNOT_OWN"               // "when": "own" at a service without a vote endpoint
	CannotDecide           Code = "CANNOT_DECIDE"            // "decided_by" names a service that cannot check a local commit
	OwnBranchExists        Code = "OWN_BRANCH_EXISTS"        // an own branch must be its service's only operation in the transaction
	StepConflict           Code = "STEP_CONFLICT"            // same step, different body
	StepPending            Code = "STEP_PENDING"             // commit requested while a step is in flight
	TooManySteps           Code = "TOO_MANY_STEPS"           // the transaction has reached its step limit
	CommitAsked            Code = "COMMIT_ASKED"             // step after the commit was requested
	AlreadyDecided         Code = "ALREADY_DECIDED"          // step or lock of a decided transaction
	NotAHazard             Code = "NOT_A_HAZARD"             // resolve of a transaction without an open hazard
	EffectPossible         Code = "EFFECT_POSSIBLE"          // no_effect contradicts the transaction's record
	NotDecided             Code = "NOT_DECIDED"              // settle of a branch of an undecided transaction
	BranchEnded            Code = "BRANCH_ENDED"             // settle of a branch that owes no response
	AlreadySettled         Code = "ALREADY_SETTLED"          // settle of a branch settled with the other outcome
	StillAnswers           Code = "STILL_ANSWERS"            // settle of a branch whose participant still responds
	UnknownAction          Code = "UNKNOWN_ACTION"           // the service is registered without this action
	UnknownOperation       Code = "UNKNOWN_OPERATION"        // the service declares no such operation
	InvalidParameter       Code = "INVALID_PARAMETER"        // a payload does not match its declared parameters, or the type of its gRPC method
	CannotPrepare          Code = "CANNOT_PREPARE"           // operation without an action at an action-only service
	InvalidAction          Code = "INVALID_ACTION"           // an option does not apply to when the action runs
	InvalidOrder           Code = "INVALID_ORDER"            // "after" names an operation that is missing or cannot run first
	OnlyAfterCommit        Code = "ONLY_AFTER_COMMIT"        // a transaction with a check allows only after-commit actions
	OutboxFull             Code = "OUTBOX_FULL"              // a service has too many pending messages; retry later
	AfterCommitUndecided   Code = "AFTER_COMMIT_UNDECIDED"   // resolve must say whether to run or drop waiting actions
	StillNeeded            Code = "STILL_NEEDED"             // a registration omits what transactions still have to call
	UnknownService         Code = "UNKNOWN_SERVICE"          // not registered
	InvalidService         Code = "INVALID_SERVICE"          // invalid service name or contradictory registration
	IdentityMismatch       Code = "IDENTITY_MISMATCH"        // the service is registered with another data identity
	ServiceDraining        Code = "SERVICE_DRAINING"         // being removed; accepts no new transactions
	TooManyServices        Code = "TOO_MANY_SERVICES"        // the registry is full
	TooManyInstances       Code = "TOO_MANY_INSTANCES"       // the service has too many instances
	LastInstance           Code = "LAST_INSTANCE"            // the only instance of a service cannot be removed
	LostCommitsChanged     Code = "LOST_COMMITS_CHANGED"     // the count differs from the number of the service's lost commits
	NotAdvised             Code = "NOT_ADVISED"              // what the databases hold now does not allow that outcome for the orphans
	OperationsPending      Code = "OPERATIONS_PENDING"       // too many versions of a service's operations apply; retry later
	Overloaded             Code = "OVERLOADED"               // a limit is reached; retry later
	TooManyWaiters         Code = "TOO_MANY_WAITERS"         // a lock key's queue is full
	NotReady               Code = "NOT_READY"                // starting, without a leader, or shutting down
	NotLeader              Code = "NOT_LEADER"               // this node does not lead the shard; try another
	UpgradePending         Code = "UPGRADE_PENDING"          // a node's version does not support this yet
	HistoryIncomplete      Code = "HISTORY_INCOMPLETE"       // an idempotency key cannot be checked yet
	ClusterHeld            Code = "CLUSTER_HELD"             // paused after a restore: nothing begins or is decided until an operator releases it
	Internal               Code = "INTERNAL"                 // a broken invariant or an unforeseen error
	UnknownMember          Code = "UNKNOWN_MEMBER"           // no such node in the cluster
	InvalidMember          Code = "INVALID_MEMBER"           // a node's name or address is missing or too long
	MemberInUse            Code = "MEMBER_IN_USE"            // the node still holds a replica of a shard
	MemberTooOld           Code = "MEMBER_TOO_OLD"           // the node's version cannot read the log's records
	TooManyMembers         Code = "TOO_MANY_MEMBERS"         // the cluster has reached its member limit
	InvalidPlacement       Code = "INVALID_PLACEMENT"        // no such shard, or a wrong number of voters
	CannotGrow             Code = "CANNOT_GROW"              // a check before the cluster's growth has failed
)

// Reasons for aborting a transaction, other than those that can also reject a request.
const (
	VotedNo              Code = "VOTED_NO"               // a participant refused
	Timeout              Code = "TIMEOUT"                // timed out while waiting for participants
	LockTimeout          Code = "LOCK_TIMEOUT"           // timed out while waiting for a lock
	ClientRollback       Code = "CLIENT_ROLLBACK"        // a client requested the rollback
	Deadlock             Code = "DEADLOCK"               // was the youngest transaction in a wait cycle
	Wounded              Code = "WOUNDED"                // held a lock that an older transaction needed, before requesting commit
	IdleTimeout          Code = "IDLE_TIMEOUT"           // the client of an interactive transaction was silent for too long
	ExecuteRefused       Code = "EXECUTE_REFUSED"        // a participant refused an operation that was to run immediately
	ExecuteConflict      Code = "EXECUTE_CONFLICT"       // an immediate operation hit a conflict; a new transaction may succeed
	ActionRefused        Code = "ACTION_REFUSED"         // an action refused
	ActionFailed         Code = "ACTION_FAILED"          // an action used up its attempts without a definite response
	CheckRefused         Code = "CHECK_REFUSED"          // its check reported no local commit
	PreparedTooLong      Code = "PREPARED_TOO_LONG"      // databases stayed prepared too long while actions ran
	ExecutionLost        Code = "EXECUTION_LOST"         // a participant lost what it had executed
	ActionResultUnusable Code = "ACTION_RESULT_UNUSABLE" // an action succeeded, but its result is too large or cannot be decoded
	Restored             Code = "RESTORED"               // an interactive transaction was still taking steps in the backup that the cluster was restored from
)

// OfAborts lists every code that an aborted transaction can have.
var OfAborts = []Code{
	VotedNo,
	Timeout,
	LockTimeout,
	ClientRollback,
	Deadlock,
	Wounded,
	IdleTimeout,
	ExecuteRefused,
	ExecuteConflict,
	ActionRefused,
	ActionFailed,
	CheckRefused,
	PreparedTooLong,
	ExecutionLost,
	TooManyWaiters,
	ActionResultUnusable,
	Restored,
}

// Final reports whether a rejection follows from the transaction's id or record, and so also applies to
// every earlier attempt of the request.
func Final(c Code) bool {
	switch c {
	case InvalidID, IDConflict, IdempotencyKeyHazard, AlreadyCommitted, OnePhasePending, NotInteractive, StepConflict, CommitAsked:
		return true
	}
	return false
}
