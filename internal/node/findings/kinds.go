package findings

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// Kind is the machine-readable cause of a finding.
type Kind string

// The kinds of findings.
const (
	ServiceSilent      Kind = "service_silent"
	ServiceRefusing    Kind = "service_refusing"
	PreparesFailing    Kind = "prepares_failing"
	CallsConflicting   Kind = "calls_conflicting"
	RateLimited        Kind = "rate_limited"
	ValidationsSkipped Kind = "validations_skipped"
	FieldsDropped      Kind = "fields_dropped"
	Hazard             Kind = "hazard"
	UndoStuck          Kind = "undo_stuck"
	NotDelivered       Kind = "not_delivered"
	MessageFailing     Kind = "message_failing"
	OutboxFilling      Kind = "outbox_filling"
	OrderKeyLagging    Kind = "order_key_lagging"
	BrokerUnconfirmed  Kind = "broker_unconfirmed"
	CheckFailing       Kind = "check_failing"
	CheckStarved       Kind = "check_starved"
	LocalCommitsOff    Kind = "local_commits_off"
	CleanupHeld        Kind = "cleanup_held"
	AgentDown          Kind = "agent_down"
	Orphan             Kind = "orphan"
	CommitsLost        Kind = "commits_lost"
	JointBranchStuck   Kind = "joint_branch_stuck"
	JointUnverified    Kind = "joint_commits_unverified"
	ServiceSplit       Kind = "service_split"
	SweepFailing       Kind = "sweep_failing"
	CleanupFailing     Kind = "cleanup_failing"
	InstanceFailing    Kind = "instance_failing"
	OperationsPending  Kind = "operations_pending"
	OperationDisabled  Kind = "operation_disabled"
	OperationExposed   Kind = "operation_exposed"
	RowDisturbed       Kind = "row_disturbed"
	HoldOverdue        Kind = "hold_overdue"
	HoldRowMissing     Kind = "hold_row_missing"
	StreamUnusable     Kind = "stream_unusable"
	ClusterHeld        Kind = "cluster_held"
	Restored           Kind = "restored"
	NoLeader           Kind = "no_leader"
	NodeDown           Kind = "node_down"
	NodeRemoved        Kind = "node_removed"
	RemovalWaiting     Kind = "removal_waiting"
	NodeImpaired       Kind = "node_impaired"
	NodeCannotCall     Kind = "node_cannot_call"
	NodeDiverged       Kind = "node_diverged"
	ReplicasDisagree   Kind = "replicas_disagree"
	ZoneHoldsQuorum    Kind = "zone_holds_quorum"
	ZoneSettings       Kind = "zone_settings"
	VoterLagging       Kind = "voter_lagging"
	VotersMissing      Kind = "voters_missing"
	ClockWrong         Kind = "clock_wrong"
	LogSlow            Kind = "log_slow"
	DiskLow            Kind = "disk_low"
	MemoryLow          Kind = "memory_low"
	CertificateExpires Kind = "certificate_expires"
	FileUnusable       Kind = "file_unusable"
	FileExposed        Kind = "file_exposed"
	BackupOld          Kind = "backup_old"
	HistoryFailed      Kind = "history_failed"
	HistoryGap         Kind = "history_gap"
	HistoryShort       Kind = "history_short"
	KeysLost           Kind = "idempotency_lost"
	KeysFull           Kind = "idempotency_full"
	KeysOutgrow        Kind = "idempotency_capacity"
	KeysSlow           Kind = "idempotency_slow"
	Overload           Kind = "overload"
	KeyQueue           Kind = "key_queue"
	BranchLimit        Kind = "branch_limit"
	PoolsOversized     Kind = "pools_oversized"
	NoKeys             Kind = "no_keys"
	Unprotected        Kind = "unprotected"

	// Incomplete means that part of the snapshot is missing and no other finding explains why.
	Incomplete Kind = "incomplete"
)

// scope is what the subject of a kind's findings names.
type scope int

const (
	theCluster scope = iota // nothing: the subject is empty
	aService                // the alert has the label service
	aNode                   // a node as others see it; the alert has the label node
	ownNode                 // a node that reports on itself; the alert has the labels of its scrape target, such as instance
	anyHolder               // a node, a service or a client that holds a file or a certificate
)

// delays lists the severities that a kind can have, and how long a finding must last at each before its alert fires.
type delays map[Severity]time.Duration

// measured takes the place of a delay if the alert's rule is written by hand. Such a rule reads a measurement, such as
// the free disk space, so it works even when no node can diagnose the cluster.
const measured time.Duration = -1

// kindRow says how the findings of one kind are shown and alerted on.
type kindRow struct {
	alert   string // also the kind's heading in the runbook
	scope   scope
	badge   string // the label in the console's list of services; set if and only if the scope is aService
	merged  bool   // one alert stands for all subjects
	delays  delays
	summary string // of the generated rules; %s stands for the subject

	// relearn is how long a new leader must watch the problem before it reports it, if that is a minute or more.
	// The alert keeps firing for that much longer.
	relearn time.Duration

	// These two are Markdown for the kind's entry in the runbook.
	symptom   string // replaces the summary, if that is missing or says too little
	procedure string // a link that replaces the list of remedies, if they are too short to act on safely
}

// kinds is the source of the generated rules in deploy/monitoring/alerts.yaml, and of the runbook's entries. After a change, run
//
//	scripts/go.sh test ./internal/node/findings -run Generated -rewrite
var kinds = map[Kind]kindRow{
	ServiceSilent: {
		alert: "AssentServiceSilent", scope: aService, badge: "Failing",
		delays:  delays{Critical: 30 * time.Second, Warning: 2 * time.Minute, Notice: 15 * time.Minute},
		summary: "Calls to %s are failing",
		symptom: "Calls to a service fail or time out. That is critical after 30 s, or once it blocks keys. " +
			"It may be frozen, so check that it is alive before you raise a timeout. Before you settle, see " +
			"[A participant never comes back](#a-participant-never-comes-back) or [A reservation is " +
			"stuck](#a-reservation-is-stuck).",
	},
	ServiceRefusing: {
		alert: "AssentServiceRefusing", scope: aService, badge: "Rejecting calls",
		delays:  delays{Critical: 30 * time.Second, Warning: 2 * time.Minute, Notice: 15 * time.Minute},
		summary: "%s rejects Assent's calls",
		symptom: "A service rejects Assent's signature, certificate or credential.",
	},
	PreparesFailing: {
		alert: "AssentPreparesFailing", scope: aService, badge: "Prepares failing", delays: delays{Warning: time.Minute},
		summary: "%s accepts no new work",
		symptom: "In the last minute, a service has failed ten or more prepares, and has voted on none. If they time out, the " +
			"service hangs or waits for a lock in its database.",
	},
	CallsConflicting: {
		alert: "AssentCallsConflicting", scope: aService, badge: "Calls conflicting", delays: delays{Warning: 2 * time.Minute},
		summary: "Most transactions at %s end in conflicts",
	},
	RateLimited: {
		alert: "AssentRateLimited", scope: aService, badge: "Rate limited",
		delays:  delays{Warning: 5 * time.Minute, Notice: 15 * time.Minute},
		summary: "%s responds to some of its calls with 429",
		symptom: "A service has responded with 429 to ten or more calls in the last minute.",
	},
	ValidationsSkipped: {
		alert: "AssentValidationsSkipped", scope: aService, badge: "Validations skipped",
		delays:  delays{Warning: 5 * time.Minute, Notice: 15 * time.Minute},
		summary: "Messages to %s are accepted without their validation",
		symptom: "Messages to a service are accepted without their validation, so an invalid message stays in the outbox.",
	},
	FieldsDropped: {
		alert: "AssentFieldsDropped", scope: aService, badge: "Fields dropped", delays: delays{Notice: time.Minute},
		summary: "%s drops or rounds fields of its messages",
		symptom: "A service has dropped a message's unknown field, or rounded its number.",
	},
	Hazard: {
		alert: "AssentHazardOpen", scope: aService, badge: "Hazard", merged: true,
		delays:    delays{Critical: 0, Warning: 0, Notice: 15 * time.Minute},
		summary:   "A transaction has a hazard, or was settled manually, and is not resolved yet",
		procedure: "[A hazard is open](#a-hazard-is-open)",
	},
	UndoStuck: {
		alert: "AssentUndoStuck", scope: aService, badge: "Undo stuck", delays: delays{Critical: 0},
		summary:   "%s keeps failing to undo actions",
		procedure: "[An undo is stuck](#an-undo-is-stuck)",
	},
	NotDelivered: {
		alert: "AssentOutcomeNotDelivered", scope: aService, badge: "Lagging", delays: delays{Critical: time.Minute},
		summary: "%s has not acknowledged a decision",
		symptom: "A service has not acknowledged a decision for a minute. If the branch is a reservation, **do not change its data " +
			"by hand,** but [repair it](#a-reservation-is-stuck).",
	},
	MessageFailing: {
		alert: "AssentMessageFailing", scope: aService, badge: "Messages failing",
		delays:  delays{Warning: 5 * time.Minute, Notice: 15 * time.Minute},
		summary: "A message to %s keeps failing", relearn: longJobAge,
		procedure: "[A message keeps failing](#a-message-keeps-failing)",
	},
	OutboxFilling: {
		alert: "AssentOutboxFilling", scope: aService, badge: "Outbox filling", delays: delays{Warning: 0},
		summary: "The outbox of %s is at least half full",
	},
	OrderKeyLagging: {
		alert: "AssentOrderKeyLagging", scope: aService, badge: "Order key lagging", delays: delays{Warning: 5 * time.Minute},
		summary: "An order key of %s lags",
		symptom: "A message has waited for 30 s behind others with its order key. The first one may be " +
			"[failing](#a-message-keeps-failing) or [held](#after-commit-actions-are-held). " +
			"A Kafka record's key is an order key too, unless the payload has `\"unordered\":true`.",
	},
	BrokerUnconfirmed: {
		alert: "AssentBrokerUnconfirmed", scope: aService, badge: "Broker unconfirmed", delays: delays{Warning: 15 * time.Minute},
		summary: "Messages to %s may go to another broker",
	},
	CheckFailing: {
		alert: "AssentCheckFailing", scope: aService, badge: "Checks failing",
		delays:  delays{Critical: time.Minute, Warning: 5 * time.Minute},
		summary: "A check at %s keeps failing",
		symptom: "The check of a transaction has been failing for 15 s. The transaction stays open until the check responds or " +
			"[you decide it](#a-check-never-responds).",
	},
	CheckStarved: {
		alert: "AssentCheckStarved", scope: aService, badge: "Checks starved", delays: delays{Warning: 0},
		summary: "The checks of %s wait for a connection from a pooler",
	},
	LocalCommitsOff: {
		alert: "AssentLocalCommitsOff", scope: aService, badge: "Local commits off",
		delays:  delays{Critical: time.Minute, Warning: time.Minute},
		summary: "Local commits are off at an agent of %s",
		symptom: "An agent cannot check local commits. **Do not restart the instances that still work** until you have repaired " +
			"the cause.",
	},
	CleanupHeld: {
		alert: "AssentCleanupHeld", scope: aService, badge: "Clean-up held",
		delays:    delays{Warning: 15 * time.Minute, Notice: time.Hour},
		summary:   "An old transaction or a pause keeps %s from deleting its records",
		procedure: "[Old records pile up](#old-records-pile-up)",
	},
	AgentDown: {
		alert: "AssentAgentDown", scope: aService, badge: "Agent down",
		delays:  delays{Warning: time.Minute, Notice: 15 * time.Minute},
		summary: "An agent of %s inside a node is not running",
		symptom: "An agent inside a node has been unable to start for 15 s, or only one node of a cluster runs it.",
	},
	Orphan: {
		alert: "AssentOrphanedBranch", scope: aService, badge: "Has orphans", delays: delays{Critical: time.Minute},
		summary:   "%s holds prepared branches that Assent cannot finish",
		procedure: "[A branch is orphaned](#a-branch-is-orphaned)",
	},
	CommitsLost: {
		alert: "AssentCommitsLost", scope: aService, badge: "Commits lost", delays: delays{Critical: 0},
		summary: "The database of %s has lost commits",
		symptom: "A service's database lacks committed work, usually after a restore or an asynchronous failover. " +
			"Or it has a local commit that Assent has aborted, or that a restored cluster does not know.",
		procedure: "[Reconcile](" + docs + "guides/reconcile.md#after-a-database-has-lost-commits)",
	},
	JointBranchStuck: {
		alert: "AssentJointBranchStuck", scope: aService, badge: "Joint branch stuck", delays: delays{Critical: 0},
		summary:   "%s holds prepared branches of joint commits that its agent cannot end",
		procedure: "[A joint branch is stuck](#a-joint-branch-is-stuck)",
	},
	JointUnverified: {
		alert: "AssentJointCommitsUnverified", scope: aService, badge: "Joint commits unverified", delays: delays{Notice: time.Minute},
		summary: "The database of %s may have lost joint commits",
		symptom: "A database that takes part in joint commits has restarted or moved, and Assent cannot tell whether it has lost " +
			"any. The notice ends within an hour, but the node's log keeps it.",
	},
	ServiceSplit: {
		alert: "AssentServiceSplit", scope: aService, badge: "Split across servers", delays: delays{Critical: 0},
		summary: "The instances of %s write to different database servers",
		symptom: "The instances of a service write to different database servers. Once you have stopped those of one server, " +
			"Assent reports its commits as [lost](#assentcommitslost).",
	},
	SweepFailing: {
		alert: "AssentSweepFailing", scope: aService, badge: "Sweep failing", delays: delays{Warning: 15 * time.Minute},
		summary: "The prepared branches of %s cannot be listed", relearn: sweepFailureAge,
		symptom: "Assent cannot list a service's prepared branches, or cannot verify its database. Orphans and lost commits go " +
			"unnoticed meanwhile.",
	},
	CleanupFailing: {
		alert: "AssentCleanupFailing", scope: aService, badge: "Clean-up failing", delays: delays{Warning: 15 * time.Minute},
		summary: "%s cannot delete old records",
	},
	InstanceFailing: {
		alert: "AssentInstanceFailing", scope: aService, badge: "Instance failing",
		delays:  delays{Warning: 5 * time.Minute, Notice: 15 * time.Minute},
		summary: "An instance of %s keeps failing", relearn: instanceFailureAge,
		symptom: "One instance of a service has been failing for three minutes, or for 30 s in severe cases. Calls go to the other " +
			"instances.",
	},
	OperationsPending: {
		alert: "AssentOperationsPending", scope: aService, badge: "Operations pending",
		delays:  delays{Warning: 15 * time.Minute, Notice: time.Hour},
		summary: "The instances of %s do not all run its latest operations",
	},
	OperationDisabled: {
		alert: "AssentOperationDisabled", scope: aService, badge: "Operation disabled", delays: delays{Warning: time.Minute},
		summary: "%s has disabled an operation",
		symptom: "An agent has disabled an operation, usually after a migration, or has refused a client's SQL. Correct a " +
			"hand-written statement soon, because it can keep the agent from restarting.",
	},
	OperationExposed: {
		alert: "AssentOperationExposed", scope: aService, badge: "Operation exposed", delays: delays{Notice: time.Minute},
		summary:   "%s has an operation that its database does not fully protect",
		procedure: "the finding's advice, which [Warnings](declared-changes.md#warnings) explains",
	},
	RowDisturbed: {
		alert: "AssentRowDisturbed", scope: aService, badge: "Row disturbed", delays: delays{Warning: time.Minute},
		summary:   "Another writer has changed an undecided row at %s",
		symptom:   "An agent has found an unexpected value in a row, usually because an ORM saves whole rows.",
		procedure: "[A row was disturbed](#a-row-was-disturbed)",
	},
	HoldOverdue: {
		alert: "AssentHoldOverdue", scope: aService, badge: "Hold overdue", delays: delays{Warning: time.Minute},
		summary:   "%s has expired holds that have not been returned",
		procedure: "[A hold is not returned](#a-hold-is-not-returned)",
	},
	HoldRowMissing: {
		alert: "AssentHoldRowMissing", scope: aService, badge: "Held row missing", delays: delays{Notice: time.Minute},
		summary:   "%s has expired holds whose rows are missing",
		procedure: "[A held row is missing](#a-held-row-is-missing)",
	},
	StreamUnusable: {
		alert: "AssentStreamUnusable", scope: aService, badge: "Stream unusable", delays: delays{Warning: time.Minute},
		summary: "%s refuses all messages for a stream",
	},
	ClusterHeld: {
		alert: "AssentClusterHeld", scope: theCluster, delays: delays{Critical: 0},
		summary: "The restored cluster is paused and accepts no transactions",
	},
	Restored: {
		alert: "AssentRestoredUnresolved", scope: theCluster, delays: delays{Critical: 0},
		summary:   "The old cluster may have ended restored transactions differently",
		symptom:   "A transaction was undecided in the backup, and the old cluster may have ended it differently.",
		procedure: "[Reconcile](" + docs + "guides/reconcile.md#work-through-the-recovery-list)",
	},
	NoLeader: {
		alert: "AssentShardWithoutLeader", scope: theCluster, delays: delays{Critical: measured},
		symptom: "No node leads a shard, so its transactions wait. [Slow disks](#assentlogslow) can also delay an election.",
	},
	NodeDown: {
		alert: "AssentNodeDown", scope: aNode, delays: delays{Warning: measured, Notice: 15 * time.Minute},
		summary: "Node %s has no vote yet, and is not responding",
		symptom: "Prometheus or another node cannot reach a node. If the node has exited, read its log and [exit " +
			"code](settings.md#exit-codes). If you have retired the cluster, silence the alert, which ends after a day.",
	},
	NodeRemoved: {
		alert: "AssentNodeRemoved", scope: ownNode, delays: delays{Warning: 15 * time.Minute},
		summary: "%s was removed from the cluster, but is still running",
	},
	RemovalWaiting: {
		alert: "AssentRemovalWaiting", scope: aNode, delays: delays{Warning: 15 * time.Minute},
		summary: "The removal of node %s waits for other nodes",
		symptom: "A node that is being removed cannot give up its vote yet. **Keep it running.**",
	},
	NodeImpaired: {
		alert: "AssentNodeImpaired", scope: ownNode, delays: delays{Critical: time.Minute, Warning: time.Minute},
		summary: "%s is cut off from services or from other nodes",
		symptom: "A node is cut off from services or from other nodes. If its replicas fall behind, **do not stop another node.**",
	},
	NodeCannotCall: {
		alert: "AssentNodeCannotCall", scope: aNode, delays: delays{Warning: time.Minute, Notice: 15 * time.Minute},
		summary: "Node %s could not call some services as a leader",
		symptom: "A voter lacks a credential, a key or a connection that a service needs, so its calls would fail if it became the " +
			"leader. Repair it before you restart another node.",
	},
	NodeDiverged: {
		alert: "AssentReplicaDiverged", scope: aNode, delays: delays{Critical: 0},
		summary: "The state of node %s has diverged",
		symptom: "A replica's state contradicts the majority's, because of a bug or faulty hardware. The replica is *set aside*: " +
			"it still votes, but never leads.",
		procedure: "[A replica has diverged](#a-replica-has-diverged)",
	},
	ReplicasDisagree: {
		alert: "AssentReplicasDisagree", scope: aNode, merged: true, delays: delays{Critical: 0},
		summary:   "The voters of a shard have different states, and no majority agrees",
		procedure: "[Voters disagree](#voters-disagree)",
	},
	ZoneHoldsQuorum: {
		alert: "AssentZoneHoldsQuorum", scope: theCluster, delays: delays{Warning: 15 * time.Minute, Notice: time.Hour},
		summary: "The loss of one zone would stop a shard",
		symptom: "The loss of one zone would stop a shard. If all nodes are meant to be in one zone, silence the alert.",
	},
	ZoneSettings: {
		alert: "AssentZoneSettings", scope: theCluster, delays: delays{Warning: 30 * time.Minute},
		summary: "The nodes' --zone or --leader-zones do not match",
	},
	VoterLagging: {
		alert: "AssentVoterLagging", scope: aNode, delays: delays{Warning: 5 * time.Minute},
		summary: "Node %s is far behind its leader",
		symptom: "A voter is over 10 s behind its leader. **Do not stop another node.** If the leader logs `no longer keeping " +
			"entries`, free disk space there, or raise `--snapshot-bytes`.",
	},
	VotersMissing: {
		alert: "AssentVotersMissing", scope: theCluster, delays: delays{Warning: 30 * time.Minute, Notice: time.Hour},
		summary: "A shard has too few voters",
	},
	ClockWrong: {
		alert: "AssentClockWrong", scope: aNode, delays: delays{Warning: measured},
		symptom: "Two nodes' clocks differ by a minute, or a shard rejects ids that have the current time. After a clock was " +
			"ahead, ids that your application chooses can get `ID_EXPIRED` for twice as long as the clock's error.",
	},
	LogSlow: {
		alert: "AssentLogSlow", scope: ownNode, delays: delays{Warning: measured},
		symptom: "The p99 latency of a node's log writes is over 100 ms, or over 1 s if its log is mostly idle.",
	},
	DiskLow: {
		alert: "AssentDiskLow", scope: ownNode, delays: delays{Critical: measured, Warning: measured},
		symptom: "A node has less than twice `--min-free-space` free, or less than twice the space that new idempotency keys need. " +
			"Below `--min-free-space`, it rejects new transactions.",
	},
	MemoryLow: {
		alert: "AssentMemoryLow", scope: ownNode, delays: delays{Critical: measured, Warning: measured},
		symptom: "Outboxes and open transactions use half of a node's [memory budget](limits.md#the-memory-budget). An alert " +
			"without a finding means that the process is at 95% of its limit: add memory, or lower `--max-waiting-requests` " +
			"or `--max-answer-memory`.",
	},
	CertificateExpires: {
		alert: "AssentCertificateExpires", scope: anyHolder, delays: delays{Critical: measured, Warning: measured},
		symptom: "A certificate in the last quarter of its lifetime expires within 14 days (critical: 2 days). The alert's label " +
			"`use` says which one. An agent's `--dsn-cert` has only the alert.",
	},
	FileUnusable: {
		alert: "AssentFileUnusable", scope: anyHolder, delays: delays{Critical: measured, Warning: measured},
		symptom: "A changed file is unusable, or the keys of a JWT issuer cannot be fetched. The node keeps the previous content, so " +
			"**a token that you revoked still works there,** and a restart may fail. " +
			"The finding is critical if the data directory is gone: take a backup before you stop the node.",
	},
	FileExposed: {
		alert: "AssentFileExposed", scope: ownNode, delays: delays{Warning: measured},
		symptom: "Every user of a node's machine can read or change a credential file or the `--peer-key`.",
	},
	BackupOld: {
		alert: "AssentBackupOld", scope: theCluster, delays: delays{Warning: measured, Notice: measured},
		symptom: "The last backup is over 2 days old, or a node has run for 2 days without one. A package's job logs to " +
			"`journalctl -u assent-backup`.",
	},
	HistoryFailed: {
		alert: "AssentHistoryFailed", scope: ownNode, delays: delays{Warning: time.Minute},
		summary: "%s cannot write its history, or found it damaged",
		symptom: "A node cannot write its history, or has found it damaged. Repair a standalone node before you restart it, " +
			"because a restart keeps only the idempotency keys of the unwritten records.",
	},
	HistoryGap: {
		alert: "AssentHistoryGap", scope: ownNode, delays: delays{Warning: 5 * time.Minute, Notice: 15 * time.Minute},
		summary: "The history of %s lacks transactions",
		symptom: "A node's history lacks transactions. Start any node that is down, because they are fetched from the other nodes.",
	},
	HistoryShort: {
		alert: "AssentHistoryShort", scope: ownNode, delays: delays{Notice: 15 * time.Minute},
		summary: "The history of %s goes back less than a day",
	},
	KeysLost: {
		alert: "AssentIdempotencyLost", scope: theCluster, delays: delays{Critical: 2 * time.Minute, Notice: 15 * time.Minute},
		summary: "Unknown idempotency keys are rejected, because keys were lost",
		symptom: "Idempotency keys were lost, so unknown keys get `HISTORY_INCOMPLETE` for one `--key-period`. First start any " +
			"node that may still have them.",
	},
	KeysFull: {
		alert: "AssentIdempotencyFull", scope: ownNode, delays: delays{Critical: 2 * time.Minute},
		summary: "%s has no room for its idempotency keys",
		symptom: "A node has no disk space or memory for more idempotency keys, so new keys get `HISTORY_INCOMPLETE`. Never delete " +
			"files from `history/`.",
		procedure: "[Room for keys](" + docs + "guides/idempotency.md#room-for-keys)",
	},
	KeysOutgrow: {
		alert: "AssentIdempotencyCapacity", scope: ownNode, delays: delays{Warning: 15 * time.Minute},
		summary:   "%s gets more idempotency keys than half of its capacity",
		symptom:   "At the rate of the last six hours, the idempotency keys of one period would take over half of a node's room.",
		procedure: "[Room for keys](" + docs + "guides/idempotency.md#room-for-keys)",
	},
	KeysSlow: {
		alert: "AssentIdempotencySlow", scope: ownNode, delays: delays{Warning: 15 * time.Minute},
		summary: "%s has too little memory for its idempotency keys",
	},
	Overload: {
		alert: "AssentOverloaded", scope: theCluster, delays: delays{Warning: measured, Notice: 15 * time.Minute},
		summary: "Calls queue inside a service",
		symptom: "Requests are rejected at a [limit](limits.md), or calls queue inside a service. A service that is not busy may " +
			"[get too few calls](#a-healthy-service-gets-too-few-calls).",
	},
	KeyQueue: {
		alert: "AssentKeyQueueLong", scope: aService, badge: "Long queue", merged: true, delays: delays{Warning: 5 * time.Minute},
		summary: "Transactions are queuing for a key",
		symptom: "100 transactions wait for one key, or one has waited for 30 s. `assent locks --waited` shows the key's holder.",
	},
	BranchLimit: {
		alert: "AssentBranchLimit", scope: aService, badge: "At branch limit", delays: delays{Warning: 15 * time.Second},
		summary: "%s is at its limit of open branches, and transactions stall",
	},
	PoolsOversized: {
		alert: "AssentPoolsOversized", scope: aService, badge: "Pools oversized", delays: delays{Notice: 10 * time.Minute},
		summary: "The agents at the database server of %s may open more connections than it accepts",
		symptom: "The agents at one database server may open more connections than it accepts. Ignore this if a proxy in front of " +
			"MySQL limits them.",
	},
	NoKeys: {
		alert: "AssentServiceDeclaresNoKeys", scope: aService, badge: "Declares no keys",
		delays:  delays{Warning: 5 * time.Minute, Notice: 15 * time.Minute},
		summary: "%s is used without keys, so its transactions run one at a time",
	},
	Unprotected: {
		alert: "AssentUnprotected", scope: theCluster, delays: delays{Warning: measured},
		symptom: "A node can be reached without TLS or without authentication.",
	},
	Incomplete: {
		alert: "AssentFindingsIncomplete", scope: theCluster, delays: delays{Critical: 15 * time.Minute, Warning: 5 * time.Minute},
		summary: "No node can check the whole cluster, so other alerts may be missing or outdated",
		symptom: "A node cannot read the whole cluster, or has over 200 findings, so findings and alerts may be missing. If the " +
			"alert names an instance, that node's release is older than the rules.",
	},
}

// Kinds returns all kinds, sorted by name.
func Kinds() []Kind { return slices.Sorted(maps.Keys(kinds)) }

// Alert returns the name of the kind's alert.
func (k Kind) Alert() string { return kinds[k].alert }

// Badge returns a short label for a service that has a finding of this kind. It is empty unless the kind is about services.
func (k Kind) Badge() string { return kinds[k].badge }

// Runbook returns the URL of the documentation for this kind.
func (k Kind) Runbook() string { return docs + "reference/runbook.md#" + strings.ToLower(k.Alert()) }
