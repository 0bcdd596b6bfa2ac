// Code generated from internal/protocol/reason/reasons.yaml by go test ./internal/protocol/reason -update. DO NOT EDIT.

package assentv1

// ErrorDomain is the domain of every ErrorInfo that Assent returns.
const ErrorDomain = "assent"

// Reason is a stable code that says why a request was rejected (ErrorInfo.reason) or why a
// transaction aborted (Abort.reason). Codes may be added, but are never renamed or reused.
type Reason string

// Reasons for rejecting a request. Except with ReasonOutcomeUnknown, nothing was stored.
const (
	ReasonInvalidJSON            Reason = "INVALID_JSON"             // malformed, trailing data or duplicate names
	ReasonUnknownField           Reason = "UNKNOWN_FIELD"            // a field that the contract does not have
	ReasonInvalidField           Reason = "INVALID_FIELD"            // a field with an invalid value
	ReasonInvalidDuration        Reason = "INVALID_DURATION"         // not a duration, or out of range
	ReasonInvalidKey             Reason = "INVALID_KEY"              // malformed lock key
	ReasonInvalidLabel           Reason = "INVALID_LABEL"            // a malformed label, or too many or too large labels
	ReasonInvalidTime            Reason = "INVALID_TIME"             // neither a time nor an age, or an empty range
	ReasonInvalidCursor          Reason = "INVALID_CURSOR"           // a history cursor that is malformed, or from another cluster
	ReasonStaleCursor            Reason = "STALE_CURSOR"             // a history cursor from before a restore
	ReasonHistoryUnavailable     Reason = "HISTORY_UNAVAILABLE"      // history is turned off or has failed at the node that would serve it
	ReasonInvalidURL             Reason = "INVALID_URL"              // an unsupported scheme, or a URL with userinfo or fragment
	ReasonRequestTooLarge        Reason = "REQUEST_TOO_LARGE"        // body over the limit
	ReasonUnsupportedContent     Reason = "UNSUPPORTED_MEDIA"        // a body that is not plain JSON
	ReasonNotFound               Reason = "NOT_FOUND"                // no such transaction, service or path
	ReasonMethodNotAllowed       Reason = "METHOD_NOT_ALLOWED"       // the path exists, the method does not
	ReasonCrossOrigin            Reason = "CROSS_ORIGIN"             // sent by a web page of another origin
	ReasonUnknownHost            Reason = "UNKNOWN_HOST"             // a loopback request names a foreign host
	ReasonWrongCluster           Reason = "WRONG_CLUSTER"            // the request names a different cluster
	ReasonUnauthenticated        Reason = "UNAUTHENTICATED"          // missing or invalid credentials; a 401 may have a more specific reason
	ReasonPermissionDenied       Reason = "PERMISSION_DENIED"        // the identity has no role that allows this
	ReasonNotOwner               Reason = "NOT_OWNER"                // another identity began the transaction
	ReasonRateLimited            Reason = "RATE_LIMITED"             // the identity begins too many transactions; retry later
	ReasonInvalidID              Reason = "INVALID_ID"               // not a canonical UUIDv7
	ReasonIDFromFuture           Reason = "ID_FROM_FUTURE"           // timestamp more than 60 s ahead of the coordinator
	ReasonIDExpired              Reason = "ID_EXPIRED"               // too old to have a record; it ran once or never
	ReasonIDConflict             Reason = "ID_CONFLICT"              // same id, different body
	ReasonIdempotencyKeyInUse    Reason = "IDEMPOTENCY_KEY_IN_USE"   // another transaction with the key is still open
	ReasonIdempotencyKeyConflict Reason = "IDEMPOTENCY_KEY_CONFLICT" // same idempotency key, different operations
	ReasonIdempotencyKeyHazard   Reason = "IDEMPOTENCY_KEY_HAZARD"   // the key's transaction aborted with a hazard
	ReasonDuplicateLine          Reason = "DUPLICATE_LINE"           // an earlier line of the same batch has this id
	ReasonEmptyOperations        Reason = "EMPTY_OPERATIONS"         // a transaction without operations
	ReasonTooManyOperations      Reason = "TOO_MANY_OPERATIONS"      // more operations than the limit
	ReasonTooManyKeys            Reason = "TOO_MANY_KEYS"            // more lock keys than the limit
	ReasonKeysRequired           Reason = "KEYS_REQUIRED"            // the service was registered with require_keys
	ReasonAlreadyCommitted       Reason = "ALREADY_COMMITTED"        // rollback requested after the commit decision
	ReasonOnePhasePending        Reason = "ONE_PHASE_PENDING"        // waiting for the participant's response, which alone decides
	ReasonOutcomeUnknown         Reason = "OUTCOME_UNKNOWN"          // the request may have taken effect; look up the id
	ReasonNotInteractive         Reason = "NOT_INTERACTIVE"          // step or commit of a one-shot transaction
	ReasonCannotExecute          Reason = "CANNOT_EXECUTE"           // "when": "now" at a service without an execute endpoint
	ReasonCannotOwn              Reason = "CANNOT_OWN"               // "when": "own" at a service without a vote endpoint
	ReasonCannotDecide           Reason = "CANNOT_DECIDE"            // "decided_by" names a service that cannot check a local commit
	ReasonOwnBranchExists        Reason = "OWN_BRANCH_EXISTS"        // an own branch must be its service's only operation in the transaction
	ReasonStepConflict           Reason = "STEP_CONFLICT"            // same step, different body
	ReasonStepPending            Reason = "STEP_PENDING"             // commit requested while a step is in flight
	ReasonTooManySteps           Reason = "TOO_MANY_STEPS"           // the transaction has reached its step limit
	ReasonCommitAsked            Reason = "COMMIT_ASKED"             // step after the commit was requested
	ReasonAlreadyDecided         Reason = "ALREADY_DECIDED"          // step or lock of a decided transaction
	ReasonNotAHazard             Reason = "NOT_A_HAZARD"             // resolve of a transaction without an open hazard
	ReasonEffectPossible         Reason = "EFFECT_POSSIBLE"          // no_effect contradicts the transaction's record
	ReasonNotDecided             Reason = "NOT_DECIDED"              // settle of a branch of an undecided transaction
	ReasonBranchEnded            Reason = "BRANCH_ENDED"             // settle of a branch that owes no response
	ReasonAlreadySettled         Reason = "ALREADY_SETTLED"          // settle of a branch settled with the other outcome
	ReasonStillAnswers           Reason = "STILL_ANSWERS"            // settle of a branch whose participant still responds
	ReasonUnknownAction          Reason = "UNKNOWN_ACTION"           // the service is registered without this action
	ReasonUnknownOperation       Reason = "UNKNOWN_OPERATION"        // the service declares no such operation
	ReasonInvalidParameter       Reason = "INVALID_PARAMETER"        // a payload does not match its declared parameters, or the type of its gRPC method
	ReasonCannotPrepare          Reason = "CANNOT_PREPARE"           // operation without an action at an action-only service
	ReasonInvalidAction          Reason = "INVALID_ACTION"           // an option does not apply to when the action runs
	ReasonInvalidOrder           Reason = "INVALID_ORDER"            // "after" names an operation that is missing or cannot run first
	ReasonOnlyAfterCommit        Reason = "ONLY_AFTER_COMMIT"        // a transaction with a check allows only after-commit actions
	ReasonOutboxFull             Reason = "OUTBOX_FULL"              // a service has too many pending messages; retry later
	ReasonAfterCommitUndecided   Reason = "AFTER_COMMIT_UNDECIDED"   // resolve must say whether to run or drop waiting actions
	ReasonStillNeeded            Reason = "STILL_NEEDED"             // a registration omits what transactions still have to call
	ReasonUnknownService         Reason = "UNKNOWN_SERVICE"          // not registered
	ReasonInvalidService         Reason = "INVALID_SERVICE"          // invalid service name or contradictory registration
	ReasonIdentityMismatch       Reason = "IDENTITY_MISMATCH"        // the service is registered with another data identity
	ReasonServiceDraining        Reason = "SERVICE_DRAINING"         // being removed; accepts no new transactions
	ReasonTooManyServices        Reason = "TOO_MANY_SERVICES"        // the registry is full
	ReasonTooManyInstances       Reason = "TOO_MANY_INSTANCES"       // the service has too many instances
	ReasonLastInstance           Reason = "LAST_INSTANCE"            // the only instance of a service cannot be removed
	ReasonLostCommitsChanged     Reason = "LOST_COMMITS_CHANGED"     // the count differs from the number of the service's lost commits
	ReasonNotAdvised             Reason = "NOT_ADVISED"              // what the databases hold now does not allow that outcome for the orphans
	ReasonOperationsPending      Reason = "OPERATIONS_PENDING"       // too many versions of a service's operations apply; retry later
	ReasonOverloaded             Reason = "OVERLOADED"               // a limit is reached; retry later
	ReasonTooManyWaiters         Reason = "TOO_MANY_WAITERS"         // a lock key's queue is full
	ReasonNotReady               Reason = "NOT_READY"                // starting, without a leader, or shutting down
	ReasonNotLeader              Reason = "NOT_LEADER"               // this node does not lead the shard; try another
	ReasonUpgradePending         Reason = "UPGRADE_PENDING"          // a node's version does not support this yet
	ReasonHistoryIncomplete      Reason = "HISTORY_INCOMPLETE"       // an idempotency key cannot be checked yet
	ReasonClusterHeld            Reason = "CLUSTER_HELD"             // paused after a restore: nothing begins or is decided until an operator releases it
	ReasonInternal               Reason = "INTERNAL"                 // a broken invariant or an unforeseen error
	ReasonUnknownMember          Reason = "UNKNOWN_MEMBER"           // no such node in the cluster
	ReasonInvalidMember          Reason = "INVALID_MEMBER"           // a node's name or address is missing or too long
	ReasonMemberInUse            Reason = "MEMBER_IN_USE"            // the node still holds a replica of a shard
	ReasonMemberTooOld           Reason = "MEMBER_TOO_OLD"           // the node's version cannot read the log's records
	ReasonTooManyMembers         Reason = "TOO_MANY_MEMBERS"         // the cluster has reached its member limit
	ReasonInvalidPlacement       Reason = "INVALID_PLACEMENT"        // no such shard, or a wrong number of voters
	ReasonCannotGrow             Reason = "CANNOT_GROW"              // a check before the cluster's growth has failed
)

// Reasons for aborting a transaction, other than those that can also reject a request.
const (
	ReasonVotedNo              Reason = "VOTED_NO"               // a participant refused
	ReasonTimeout              Reason = "TIMEOUT"                // timed out while waiting for participants
	ReasonLockTimeout          Reason = "LOCK_TIMEOUT"           // timed out while waiting for a lock
	ReasonClientRollback       Reason = "CLIENT_ROLLBACK"        // a client requested the rollback
	ReasonDeadlock             Reason = "DEADLOCK"               // was the youngest transaction in a wait cycle
	ReasonWounded              Reason = "WOUNDED"                // held a lock that an older transaction needed, before requesting commit
	ReasonIdleTimeout          Reason = "IDLE_TIMEOUT"           // the client of an interactive transaction was silent for too long
	ReasonExecuteRefused       Reason = "EXECUTE_REFUSED"        // a participant refused an operation that was to run immediately
	ReasonExecuteConflict      Reason = "EXECUTE_CONFLICT"       // an immediate operation hit a conflict; a new transaction may succeed
	ReasonActionRefused        Reason = "ACTION_REFUSED"         // an action refused
	ReasonActionFailed         Reason = "ACTION_FAILED"          // an action used up its attempts without a definite response
	ReasonCheckRefused         Reason = "CHECK_REFUSED"          // its check reported no local commit
	ReasonPreparedTooLong      Reason = "PREPARED_TOO_LONG"      // databases stayed prepared too long while actions ran
	ReasonExecutionLost        Reason = "EXECUTION_LOST"         // a participant lost what it had executed
	ReasonActionResultUnusable Reason = "ACTION_RESULT_UNUSABLE" // an action succeeded, but its result is too large or cannot be decoded
	ReasonRestored             Reason = "RESTORED"               // an interactive transaction was still taking steps in the backup that the cluster was restored from
)
