# The reasons for which a request is rejected or a transaction aborts. After a change, run
#
#   go test ./internal/protocol/reason -update
#
# which writes the constants, the statuses, the lists that clients use, and the tables in
# docs/reference/errors.md. Reasons are part of the public contract: never rename, reuse or remove one.
#
#   code     the reason, as clients see it
#   name     its name in Go, if that is not the code in camel case
#   summary  the comment on its constants
#   doc      for the manual: what to do about a rejection, or what an abort means
#
# Rejections:
#
#   http     the HTTP status. 503 promises that the request was not accepted
#   grpc     the gRPC status. Never ABORTED: clients must infer an abort only from the transaction's state
#   final    it follows from the transaction's id or record, so it also applies to every earlier attempt
#   client   package discovery exports a constant for it, because clients act on it
#
# Aborts:
#
#   retry    for the manual: whether the same work may succeed in a new transaction

rejections:
  - group: Requests and authentication
    reasons:
    - code: INVALID_JSON
      http: 400
      grpc: INVALID_ARGUMENT
      summary: malformed, trailing data or duplicate names
      doc: Send one JSON object in UTF-8, without duplicate names.
    - code: UNKNOWN_FIELD
      http: 400
      grpc: INVALID_ARGUMENT
      client: true
      summary: a field that the contract does not have
      doc: Remove or rename the field or parameter. Names are case-sensitive.
    - code: INVALID_FIELD
      http: 400
      grpc: INVALID_ARGUMENT
      summary: a field with an invalid value
      doc: Check the field's rules in the [API reference](api.md).
    - code: INVALID_DURATION
      http: 400
      grpc: INVALID_ARGUMENT
      summary: not a duration, or out of range
      doc: 'Write a number and a unit: `"250ms"`.'
    - code: INVALID_KEY
      http: 400
      grpc: INVALID_ARGUMENT
      summary: malformed lock key
      doc: Check the [key syntax](api.md#locks).
    - code: INVALID_LABEL
      http: 400
      grpc: INVALID_ARGUMENT
      summary: a malformed label, or too many or too large labels
      doc: Check the [rules for labels](api.md#labels).
    - code: INVALID_TIME
      http: 400
      grpc: INVALID_ARGUMENT
      summary: neither a time nor an age, or an empty range
      doc: 'Write a time such as `2026-03-01T14:00:00Z` or an age such as `48h`, with `since` before `until`.'
    - code: INVALID_CURSOR
      http: 400
      grpc: INVALID_ARGUMENT
      summary: a history cursor that is malformed, or from another cluster
      doc: Pass the cursor unchanged to the cluster that issued it, or start without one.
    - code: STALE_CURSOR
      http: 410
      grpc: FAILED_PRECONDITION
      summary: a history cursor from before a restore
      doc: The cluster was restored since it issued the cursor, and its history began anew. Start without a cursor.
    - code: HISTORY_UNAVAILABLE
      http: 409
      grpc: FAILED_PRECONDITION
      summary: history is turned off or has failed at the node that would serve it
      doc: Check `assent history status`, and the node's `--history`.
    - code: INVALID_URL
      http: 400
      grpc: INVALID_ARGUMENT
      summary: an unsupported scheme, or a URL with userinfo or fragment
      doc: Check the [rules for URLs](api.md#services).
    - code: REQUEST_TOO_LARGE
      http: 413
      grpc: INVALID_ARGUMENT
      summary: body over the limit
      doc: Stay within `--max-request-bytes`, and the [limit](limits.md#transactions-and-locks) on an interactive transaction's payloads.
    - code: UNSUPPORTED_MEDIA
      name: UnsupportedContent
      http: 415
      grpc: INVALID_ARGUMENT
      summary: a body that is not plain JSON
      doc: 'Send `Content-Type: application/json`, uncompressed.'
    - code: NOT_FOUND
      http: 404
      grpc: NOT_FOUND
      client: true
      summary: no such transaction, service or path
      doc: The path, service or transaction does not exist, or is no longer retained.
    - code: METHOD_NOT_ALLOWED
      http: 405
      grpc: UNIMPLEMENTED
      summary: the path exists, the method does not
      doc: Use a method from the `Allow` header.
    - code: CROSS_ORIGIN
      http: 403
      grpc: PERMISSION_DENIED
      summary: sent by a web page of another origin
      doc: Call from a program, not from a web page.
    - code: UNKNOWN_HOST
      http: 403
      grpc: PERMISSION_DENIED
      summary: a loopback request names a foreign host
      doc: Call `localhost` or `127.0.0.1`, or allow the name with [`--allow-host`](settings.md#names-on-loopback).
    - code: WRONG_CLUSTER
      http: 421
      grpc: FAILED_PRECONDITION
      summary: the request names a different cluster
      doc: The address belongs to a different cluster than `Assent-Cluster` names. Correct the endpoints, or the nodes' `--advertise-http`.
    - code: UNAUTHENTICATED
      http: 401
      grpc: UNAUTHENTICATED
      client: true
      summary: missing or invalid credentials; a 401 may have a more specific reason
      doc: Send a valid token or client certificate.
    - code: PERMISSION_DENIED
      http: 403
      grpc: PERMISSION_DENIED
      client: true
      summary: the identity has no role that allows this
      doc: Grant the identity the role named in the message.
    - code: NOT_OWNER
      http: 403
      grpc: PERMISSION_DENIED
      client: true
      summary: another identity began the transaction
      doc: Use the identity that began the transaction. Other identities can only add steps, with `step_key`.
    - code: RATE_LIMITED
      http: 429
      grpc: RESOURCE_EXHAUSTED
      client: true
      summary: the identity begins too many transactions; retry later
      doc: Retry after `Retry-After`.
  - group: Transactions, steps and manual repair
    reasons:
    - code: INVALID_ID
      http: 400
      grpc: INVALID_ARGUMENT
      final: true
      client: true
      summary: not a canonical UUIDv7
      doc: Use a lowercase UUIDv7.
    - code: ID_FROM_FUTURE
      http: 400
      grpc: INVALID_ARGUMENT
      client: true
      summary: timestamp more than 60 s ahead of the coordinator
      doc: The id is more than 60 s ahead. Generate one from `metadata.coordinator_time_ms` (Unix milliseconds), and check the client's and the nodes' clocks.
    - code: ID_EXPIRED
      http: 410
      grpc: FAILED_PRECONDITION
      client: true
      summary: too old to have a record; it ran once or never
      doc: The transaction ran once or never; check the participants' data. If this was the id's first use, generate a new one from `metadata.coordinator_time_ms`.
    - code: ID_CONFLICT
      http: 409
      grpc: ALREADY_EXISTS
      final: true
      client: true
      summary: same id, different body
      doc: The id was already used for the operations in the details. Use a new id only for different work, or the work runs twice.
    - code: IDEMPOTENCY_KEY_IN_USE
      http: 409
      grpc: UNAVAILABLE
      client: true
      summary: another transaction with the key is still open
      doc: The transaction in `metadata.holder` has the key and has not ended. Without `holder`, an attempt may be waiting to begin. Retry the same request.
    - code: IDEMPOTENCY_KEY_CONFLICT
      http: 409
      grpc: ALREADY_EXISTS
      client: true
      summary: same idempotency key, different operations
      doc: The holder of the key has other work, or began before authentication was required. Call `outcome` with the key to learn whether it has committed. Use a new key only for new work.
    - code: IDEMPOTENCY_KEY_HAZARD
      http: 409
      grpc: FAILED_PRECONDITION
      final: true
      client: true
      summary: the key's transaction aborted with a hazard
      doc: Some of the holder's work may have taken effect. If an operator finds that none has, `assent txn resolve --no-effect` may free the key. Otherwise repair it, and submit what is missing under a new key.
    - code: DUPLICATE_LINE
      http: 409
      grpc: ALREADY_EXISTS
      summary: an earlier line of the same batch has this id
      doc: Send each transaction once in a batch. The response to line `metadata.line` has its outcome.
    - code: EMPTY_OPERATIONS
      http: 400
      grpc: INVALID_ARGUMENT
      summary: a transaction without operations
      doc: Send at least one operation. Only a local commit with an `idempotency_key` in its body needs none.
    - code: TOO_MANY_OPERATIONS
      http: 400
      grpc: INVALID_ARGUMENT
      summary: more operations than the limit
      doc: Stay within [`--max-operations`](limits.md#transactions-and-locks).
    - code: TOO_MANY_KEYS
      http: 400
      grpc: INVALID_ARGUMENT
      summary: more lock keys than the limit
      doc: Stay within [`--max-keys`](limits.md#transactions-and-locks). One key covers every key below it.
    - code: KEYS_REQUIRED
      http: 400
      grpc: FAILED_PRECONDITION
      summary: the service was registered with require_keys
      doc: Declare the operation's keys.
    - code: ALREADY_COMMITTED
      http: 409
      grpc: FAILED_PRECONDITION
      final: true
      client: true
      summary: rollback requested after the commit decision
      doc: The transaction is committed. Reverse it with a new transaction.
    - code: ONE_PHASE_PENDING
      http: 409
      grpc: FAILED_PRECONDITION
      final: true
      client: true
      summary: waiting for the participant's response, which alone decides
      doc: The participant has not yet reported whether it committed. Check again later; the rollback continues.
    - code: OUTCOME_UNKNOWN
      http: 504
      grpc: DEADLINE_EXCEEDED
      client: true
      summary: the request may have taken effect; look up the id
      doc: Retry as the hint says. A submission or begin with neither an id nor an idempotency key must be [resent with `metadata.id`](#unknown-outcomes).
    - code: NOT_INTERACTIVE
      http: 409
      grpc: FAILED_PRECONDITION
      final: true
      client: true
      summary: step or commit of a one-shot transaction
      doc: Start the transaction with `:begin`.
    - code: CANNOT_EXECUTE
      http: 400
      grpc: FAILED_PRECONDITION
      summary: '"when": "now" at a service without an execute endpoint'
      doc: 'Omit `"when":"now"`: the service has no `execute` endpoint, or the operation has a `commute` lock. If an earlier operation at that service has a `commute` lock or `after`, send the immediate operation first.'
    - code: CANNOT_OWN
      http: 400
      grpc: FAILED_PRECONDITION
      summary: '"when": "own" at a service without a vote endpoint'
      doc: Name a current agent of the application's database. MySQL needs the Go or Java SDK; on MariaDB, use reservations.
    - code: CANNOT_DECIDE
      http: 400
      grpc: FAILED_PRECONDITION
      summary: '"decided_by" names a service that cannot check a local commit'
      doc: Name a current PostgreSQL or MySQL agent of the application's database. Its log says if [local commits](../guides/local-commit.md) are off.
    - code: OWN_BRANCH_EXISTS
      http: 409
      grpc: FAILED_PRECONDITION
      summary: an own branch must be its service's only operation in the transaction
      doc: Do all of the service's work inside the own branch. Another operation could wait for that branch's rows.
    - code: STEP_CONFLICT
      http: 409
      grpc: ALREADY_EXISTS
      final: true
      client: true
      summary: same step, different body
      doc: The step number or key was already used for different work. Use a new one only for new work, or the work runs twice.
    - code: STEP_PENDING
      http: 409
      grpc: FAILED_PRECONDITION
      client: true
      summary: commit requested while a step is in flight
      doc: Wait for the responses to all steps, then commit.
    - code: TOO_MANY_STEPS
      http: 409
      grpc: FAILED_PRECONDITION
      summary: the transaction has reached its step limit
      doc: Combine several operations in one step.
    - code: COMMIT_ASKED
      http: 409
      grpc: FAILED_PRECONDITION
      final: true
      client: true
      summary: step after the commit was requested
      doc: A commit was already requested. Use a new transaction for further steps.
    - code: ALREADY_DECIDED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: step or lock of a decided transaction
      doc: The transaction is committed. Use a new transaction for further steps.
    - code: NOT_A_HAZARD
      http: 409
      grpc: FAILED_PRECONDITION
      summary: resolve of a transaction without an open hazard
      doc: There is nothing to resolve, or not yet.
    - code: EFFECT_POSSIBLE
      http: 409
      grpc: FAILED_PRECONDITION
      summary: no_effect contradicts the transaction's record
      doc: "`no_effect` needs an aborted transaction that is not restored, and whose hazards are all `unknown`. Resolve it without that field."
    - code: NOT_DECIDED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: settle of a branch of an undecided transaction
      doc: Roll back the transaction before you settle a branch.
    - code: BRANCH_ENDED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: settle of a branch that owes no response
      doc: There is nothing to settle.
    - code: ALREADY_SETTLED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: settle of a branch settled with the other outcome
      doc: The branch was settled with the other outcome, which cannot be changed.
    - code: STILL_ANSWERS
      http: 409
      grpc: FAILED_PRECONDITION
      summary: settle of a branch whose participant still responds
      doc: Wait for the participant to report the outcome, or settle with `force`.
  - group: Actions
    reasons:
    - code: UNKNOWN_ACTION
      http: 400
      grpc: FAILED_PRECONDITION
      summary: the service is registered without this action
      doc: Name an action that the service has registered.
    - code: UNKNOWN_OPERATION
      http: 400
      grpc: FAILED_PRECONDITION
      summary: the service declares no such operation
      doc: Set the payload's `op` to one of the operations in the hint.
    - code: INVALID_PARAMETER
      http: 400
      grpc: INVALID_ARGUMENT
      summary: a payload does not match its declared parameters, or the type of its gRPC method
      doc: Give each declared parameter once, with a value of its type. For a [gRPC action](actions.md#grpc), send the request in protobuf's JSON form.
    - code: CANNOT_PREPARE
      http: 400
      grpc: FAILED_PRECONDITION
      summary: operation without an action at an action-only service
      doc: 'Name an `action`: the service has no `http` endpoints.'
    - code: INVALID_ACTION
      http: 400
      grpc: INVALID_ARGUMENT
      summary: an option does not apply to when the action runs
      doc: 'Omit the field: it does not apply at the time when the operation runs.'
    - code: INVALID_ORDER
      http: 400
      grpc: INVALID_ARGUMENT
      summary: '"after" names an operation that is missing or cannot run first'
      doc: In `after`, name only earlier operations that can run first.
    - code: ONLY_AFTER_COMMIT
      http: 409
      grpc: FAILED_PRECONDITION
      summary: a transaction with a check allows only after-commit actions
      doc: Take locks only in the first step and add only after-commit actions, or begin without a `check`.
    - code: OUTBOX_FULL
      http: 429
      grpc: RESOURCE_EXHAUSTED
      summary: a service has too many pending messages; retry later
      doc: Retry when `metadata.service` has caught up. Transactions that add nothing to its outbox are still accepted.
    - code: AFTER_COMMIT_UNDECIDED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: resolve must say whether to run or drop waiting actions
      doc: Resolve with `"after_commit":"run"` or `"drop"`.
    - code: STILL_NEEDED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: a registration omits what transactions still have to call
      doc: Keep the action, its `undo` or `http` in the registration until transaction `metadata.id` no longer needs it. Before you delete a service, resolve its lost commits, and let the prepared branches of its joint commits end.
  - group: Services, load and cluster
    reasons:
    - code: UNKNOWN_SERVICE
      http: 400
      grpc: FAILED_PRECONDITION
      summary: not registered
      doc: Register the service.
    - code: INVALID_SERVICE
      http: 400
      grpc: INVALID_ARGUMENT
      client: true
      summary: invalid service name or contradictory registration
      doc: Check the [rules for registrations](api.md#services).
    - code: IDENTITY_MISMATCH
      http: 409
      grpc: FAILED_PRECONDITION
      client: true
      summary: the service is registered with another data identity
      doc: Different data, or another broker, is registered under this name; see the [runbook](runbook.md#identity_mismatch).
    - code: SERVICE_DRAINING
      http: 409
      grpc: FAILED_PRECONDITION
      client: true
      summary: being removed; accepts no new transactions
      doc: Wait until the service is removed, then register it again.
    - code: TOO_MANY_SERVICES
      http: 409
      grpc: FAILED_PRECONDITION
      summary: the registry is full
      doc: Remove a service.
    - code: TOO_MANY_INSTANCES
      http: 409
      grpc: FAILED_PRECONDITION
      summary: the service has too many instances
      doc: Remove instances that no longer run, or wait until they expire. A restarted instance should keep its name.
    - code: LAST_INSTANCE
      http: 409
      grpc: FAILED_PRECONDITION
      client: true
      summary: the only instance of a service cannot be removed
      doc: Register another instance first, or remove the service.
    - code: LOST_COMMITS_CHANGED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: the count differs from the number of the service's lost commits
      doc: List the lost commits again, repair any new ones, and resolve them with the current count.
    - code: NOT_ADVISED
      http: 409
      grpc: FAILED_PRECONDITION
      summary: what the databases hold now does not allow that outcome for the orphans
      doc: Run `assent recovery list` again, and follow the transaction's current advice.
    - code: OPERATIONS_PENDING
      http: 429
      grpc: RESOURCE_EXHAUSTED
      summary: too many versions of a service's operations apply; retry later
      doc: Finish the deployment in progress, and let the transactions that began before it end.
    - code: OVERLOADED
      http: 429
      grpc: RESOURCE_EXHAUSTED
      client: true
      summary: a limit is reached; retry later
      doc: Retry after `Retry-After`, with less concurrency. If `metadata.service` is set, transactions that do not use that service are still accepted. `metadata.holder` names an unfinished attempt with the same idempotency key.
    - code: TOO_MANY_WAITERS
      http: 429
      grpc: RESOURCE_EXHAUSTED
      summary: a lock key's queue is full
      doc: Slow down, or declare narrower keys.
    - code: NOT_READY
      http: 503
      grpc: UNAVAILABLE
      client: true
      summary: starting, without a leader, or shutting down
      doc: Retry. The node is starting or stopping, or has not yet learned of a new service. With the `cause` `service_down`, the submission [waits for an unreachable service](../start/failures.md#while-a-service-is-unreachable).
    - code: NOT_LEADER
      http: 503
      grpc: UNAVAILABLE
      client: true
      summary: this node does not lead the shard; try another
      doc: Retry, at this or another node.
    - code: UPGRADE_PENDING
      http: 503
      grpc: UNAVAILABLE
      client: true
      summary: a node's version does not support this yet
      doc: Upgrade all nodes. An older node does not support this feature.
    - code: HISTORY_INCOMPLETE
      http: 503
      grpc: UNAVAILABLE
      client: true
      summary: an idempotency key cannot be checked yet
      doc: Assent cannot show that the idempotency key is unused, or has no room for it. Retry. After a restore, [an operator may have to act](../guides/idempotency.md#after-a-loss-of-keys).
    - code: CLUSTER_HELD
      http: 503
      grpc: UNAVAILABLE
      client: true
      summary: 'paused after a restore: nothing begins or is decided until an operator releases it'
      doc: Retry after an operator has released the [restored cluster](../guides/backup.md).
    - code: INTERNAL
      http: 500
      grpc: INTERNAL
      client: true
      summary: a broken invariant or an unforeseen error
      doc: This is a bug. Check the coordinator's log and report it.
    - code: UNKNOWN_MEMBER
      http: 404
      grpc: NOT_FOUND
      summary: no such node in the cluster
      doc: There is no such node.
    - code: INVALID_MEMBER
      http: 400
      grpc: INVALID_ARGUMENT
      summary: a node's name or address is missing or too long
      doc: The node's name or address is missing or too long.
    - code: MEMBER_IN_USE
      http: 409
      grpc: FAILED_PRECONDITION
      summary: the node still holds a replica of a shard
      doc: The node still holds a replica, is the last remaining node, or has the same name as another node.
    - code: MEMBER_TOO_OLD
      http: 409
      grpc: FAILED_PRECONDITION
      summary: the node's version cannot read the log's records
      doc: Upgrade the node.
    - code: TOO_MANY_MEMBERS
      http: 409
      grpc: FAILED_PRECONDITION
      summary: the cluster has reached its member limit
      doc: A cluster has at most 128 nodes.
    - code: INVALID_PLACEMENT
      http: 400
      grpc: INVALID_ARGUMENT
      summary: no such shard, or a wrong number of voters
      doc: The shard does not exist, or the voters are not 1 to 7 distinct nodes.
    - code: CANNOT_GROW
      http: 409
      grpc: FAILED_PRECONDITION
      summary: a check before the cluster's growth has failed
      doc: A check before a [growth](../guides/cluster.md#shards) failed, and nothing has changed. The details have the `cause`, and the `node` if one is at fault.

aborts:
  - code: VOTED_NO
    retry: "after a conflict"
    summary: a participant refused
    doc: A participant refused. The message is the participant's.
  - code: TIMEOUT
    summary: timed out while waiting for participants
    doc: The transaction's [timeout](timeouts.md) expired. The message says what it was waiting for. A submission that waited for an unreachable service has no branches.
  - code: LOCK_TIMEOUT
    retry: "yes"
    summary: timed out while waiting for a lock
    doc: The timeout or `--max-lock-wait` expired while the transaction waited for a lock, or too little time was left to use a key that others wait for. A wait for a stuck reservation also ends if it delays other reservations.
  - code: CLIENT_ROLLBACK
    summary: a client requested the rollback
    doc: A client or an operator requested the rollback, or a called service failed to join. With the `read` role, the message has the operator's name and reason.
  - code: DEADLOCK
    retry: "yes"
    summary: was the youngest transaction in a wait cycle
    doc: The transaction was the youngest in a wait cycle, which the message shows.
  - code: WOUNDED
    retry: "yes"
    summary: held a lock that an older transaction needed, before requesting commit
    doc: An older transaction needed a key that this one held. The message names it.
  - code: IDLE_TIMEOUT
    summary: the client of an interactive transaction was silent for too long
    doc: The client was idle for `idle_timeout`.
  - code: EXECUTE_REFUSED
    summary: a participant refused an operation that was to run immediately
    doc: A participant refused an operation with `"when":"now"`, or the results are [too large](limits.md#transactions-and-locks).
  - code: EXECUTE_CONFLICT
    retry: "yes"
    summary: an immediate operation hit a conflict; a new transaction may succeed
    doc: An operation hit a lock or a serialization failure in a participant's database.
  - code: ACTION_REFUSED
    summary: an action refused
    doc: An action refused. The message is the action's.
  - code: ACTION_FAILED
    summary: an action used up its attempts without a definite response
    doc: An action gave no definite response within its `attempts`.
  - code: CHECK_REFUSED
    summary: its check reported no local commit
    doc: The client went silent, and its `check` refused. With `decided_by`, the local transaction did not commit with its mark.
  - code: PREPARED_TOO_LONG
    summary: databases stayed prepared too long while actions ran
    doc: Prepared branches waited for actions longer than `--max-prepared-time`.
  - code: EXECUTION_LOST
    retry: "yes"
    summary: a participant lost what it had executed
    doc: A participant lost its uncommitted work, for example through a restart or its own idle limit.
  # Also a rejection. If the key is in another shard, the full queue is found only after the transaction began.
  - code: TOO_MANY_WAITERS
    retry: "yes, later"
    doc: Too many transactions are waiting for one of the keys.
  - code: ACTION_RESULT_UNUSABLE
    summary: an action succeeded, but its result is too large or cannot be decoded
    doc: An action succeeded, but its result is too large or cannot be decoded. It is undone with `"result":null`.
  - code: RESTORED
    summary: an interactive transaction was still taking steps in the backup that the cluster was restored from
    doc: It was still taking steps in the backup that the cluster was [restored](../guides/backup.md#what-a-restored-cluster-knows) from, or its `decided_by` database no longer knows it. The old cluster may have committed it.
