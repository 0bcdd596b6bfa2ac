package flow

import (
	"cmp"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// Cause says which resource has run out when a request is rejected. Clients see the value in the error detail "cause",
// so the values are part of the API.
type Cause string

// The causes.
const (
	CauseService     Cause = "service"      // too many calls are waiting for a service
	CauseServiceDown Cause = "service_down" // a service does not respond
	CauseKey         Cause = "key"          // too many transactions are waiting for a lock key
	CauseNode        Cause = "node"         // a node lacks CPU time, or its disk is too slow
	CauseShare       Cause = "share"        // one identity or service has used up its fair share of a limit
	CauseMemory      Cause = "memory"       // a node's memory budget is running out
	CauseDisk        Cause = "disk"         // a node's disk is nearly full
	CauseBacklog     Cause = "backlog"      // too much unfinished work is stored for a service
	CauseOpen        Cause = "open"         // too many transactions are open
	CauseRequests    Cause = "requests"     // too many requests are in flight
)

// Limit is a reason to reject a request that may succeed later.
type Limit struct {
	// What and Default describe the limit in docs/reference/limits.md. Flag is the command-line flag that changes the
	// limit, or empty if the limit is fixed.
	What, Flag, Default string

	Code         reason.Code // OVERLOADED if empty
	Cause        Cause
	Message      string // a fmt format string for the arguments of Reject
	Hint         string
	RetryAfterMs uint32
}

// Limits lists every limit, in the order of docs/reference/limits.md.
var Limits []*Limit

func define(l Limit) *Limit {
	l.Code = cmp.Or(l.Code, reason.Overloaded)
	Limits = append(Limits, &l)
	return &l
}

const (
	wouldWait      = " is overloaded: new work would wait about %d ms, and this transaction's timeout allows %d ms"
	waitLonger     = "retry later, or set a longer timeout if the work can wait; "
	freeTheKey     = "see in assent status whether the key is blocked or lags; messages with other keys are not affected"
	othersContinue = "transactions that do not use it are not affected"
	fewerRequests  = "try again later, with fewer concurrent requests"
	openHint       = "slow down, or raise --max-open-transactions"
	responds       = "make sure that the service responds"
	waitingTime    = "--no-waiting-time-rule"
	byWaitingTime  = "see [Waiting time](#waiting-time)"
	byMemoryBudget = "see [The memory budget](#the-memory-budget)"
	byFairShare    = "see [Fair shares](#fair-shares)"
)

// The limits on waiting time.
var (
	ServiceWait = define(Limit{
		What: "the wait for a service", Flag: waitingTime, Default: byWaitingTime, Cause: CauseService, RetryAfterMs: 200,
		Message: "service %q" + wouldWait, Hint: waitLonger + "transactions that do not use the service are not affected",
	})
	RateWait = define(Limit{
		What: "the wait for a service's [declared rate](#declared-rates)", Flag: waitingTime, Default: byWaitingTime,
		Cause: CauseService, RetryAfterMs: 200, Message: "service %q" + wouldWait,
		Hint: waitLonger + "the load exceeds the service's declared calls_per_second. " +
			"With a prepared branch, --max-prepared-time also limits the wait for an action",
	})
	KeyWait = define(Limit{
		What: "the wait for a key", Flag: waitingTime, Default: byWaitingTime, Cause: CauseKey, RetryAfterMs: 200,
		Message: "the lock on %q" + wouldWait, Hint: waitLonger + "finer-grained keys or reservations allow more throughput",
	})
	LogWait = define(Limit{
		What: "the wait for the log", Flag: waitingTime, Default: byWaitingTime, Cause: CauseNode, RetryAfterMs: 200,
		Message: "%s" + wouldWait, Hint: waitLonger + "the node needs more CPU time or a faster disk",
	})
)

// The limits of a shard.
var (
	OpenTransactions = define(Limit{
		What: "open transactions in a shard, not counting those that wait for a participant's response",
		Flag: "--max-open-transactions", Default: "20,000; with those, 10 times as many", Cause: CauseOpen, RetryAfterMs: 500,
		Message: "%d transactions are open", Hint: openHint,
	})
	OpenShare = define(Limit{
		What: "open transactions of one identity or service", Flag: "--max-open-transactions", Default: byFairShare,
		Cause: CauseShare, RetryAfterMs: 500,
		Message: "%d transactions%s are open, and the remaining places are reserved for others", Hint: openHint,
	})
	AwaitedResponses = define(Limit{
		What: "transactions in a shard that wait for the responses of one service", Flag: "--max-open-transactions", Default: byFairShare,
		Cause: CauseBacklog, RetryAfterMs: 1000,
		Message: "service %q has yet to respond for %d transactions",
		Hint:    responds + ": calls are retried until it does, and new work is then accepted; " + othersContinue,
	})
	serviceDown = define(Limit{
		What: "any limit on a service's work except memory, if its calls have failed for 5 s. The reason is that limit's", Default: "-",
		Cause: CauseServiceDown, RetryAfterMs: 1000,
		Message: "the calls to service %q keep failing, and no more work can wait for it",
		Hint:    "repair the service; see assent status. Transactions that do not use it are not affected",
	})
	WaitingSubmissions = define(Limit{
		What: "submissions in a shard that [wait for an unreachable service](#waiting-submissions)",
		Flag: "--max-open-transactions --max-waiting-requests", Default: "the lower of the two; half of that for one service",
		Cause: CauseServiceDown, RetryAfterMs: 1000,
		Message: "service %q is unreachable, and %d submissions are waiting for it", Hint: responds + "; " + othersContinue,
	})
	VoterDown = define(Limit{
		What: "time for which the calls to a service fail, for a local commit with `fail_fast`", Default: "5 s",
		Cause: CauseServiceDown, RetryAfterMs: 1000,
		Message: "the calls to service %q keep failing", Hint: "retry later; assent status names the cause",
	})
	DeciderDown = define(Limit{
		What: "time for which the checks of a deciding service fail", Default: "5 s", Cause: CauseServiceDown, RetryAfterMs: 1000,
		Message: "service %q is failing to check local commits",
		Hint:    "make sure that its agent is running and supports decided_by; see assent status",
	})
	KeyWaiters = define(Limit{
		What: "transactions that wait for one key", Flag: "--max-key-waiters", Default: "1,000",
		Code: reason.TooManyWaiters, Cause: CauseKey, RetryAfterMs: 500,
		Message: "%d transactions are waiting for the lock on %q", Hint: "slow down, declare finer-grained keys, or raise --max-key-waiters",
	})
	Outbox = define(Limit{
		What: "messages for one service in a shard (its outbox), and their payloads",
		Flag: "--max-outbox-actions --max-outbox-bytes", Default: "200,000; 128 MiB",
		Code: reason.OutboxFull, Cause: CauseBacklog, RetryAfterMs: 1000,
		Message: "%d after-commit actions (%d bytes) are pending for service %q",
		Hint:    responds + ", or settle the actions that should not run; " + othersContinue,
	})
	OrderKeyOutbox = define(Limit{
		What: "messages with one order key in an outbox", Flag: "--max-outbox-actions --max-outbox-bytes", Default: byFairShare,
		Code: reason.OutboxFull, Cause: CauseBacklog, RetryAfterMs: 1000,
		Message: "the outbox of service %q is nearly full, and the order key %q has %d messages (%d bytes) in it", Hint: freeTheKey,
	})
	UndoBytes = define(Limit{
		What: "payloads and results of unfinished undoable actions and checks, for one service in a shard", Default: "64 MiB",
		Cause: CauseBacklog, RetryAfterMs: 1000,
		Message: "%d bytes of payloads and results are kept for unfinished actions of service %q; the limit is %d",
		Hint:    responds + ", and resolve its hazards; transactions without its actions are not affected",
	})
	Hazards = define(Limit{
		What: "unresolved hazards of one service in a shard", Default: "10,000", Cause: CauseBacklog, RetryAfterMs: 1000,
		Message: "service %q has caused %d hazards that are unresolved",
		Hint:    "repair the service, and resolve the transactions of assent txn list --state hazard; " + othersContinue,
	})
	PendingBytes = define(Limit{
		What: "records that wait for a shard's log", Flag: "--memory-limit", Default: "up to 64 MiB", Cause: CauseNode, RetryAfterMs: 500,
		Message: "%d bytes are waiting to be written to the log", Hint: "slow down; the disk cannot keep up",
	})
	ShardRequests = define(Limit{
		What: "requests that wait in one shard", Flag: "--max-waiting-requests", Default: "50,000; twice that for commits and rollbacks",
		Cause: CauseRequests, RetryAfterMs: 200,
		Message: "%d requests are waiting for a response", Hint: "slow down, or raise --max-waiting-requests",
	})
	ShardInbox = define(Limit{
		What: "time until a shard takes a request", Default: "the request's timeout", Cause: CauseNode, RetryAfterMs: 500,
		Message: "the request did not reach its shard in time", Hint: "slow down; nothing was started",
	})
	HeldSteps = define(Limit{
		What: "steps of one transaction that wait for an earlier step", Default: "64", Cause: CauseRequests, RetryAfterMs: 100,
		Message: "%d steps of the transaction are waiting", Hint: "wait for a step's response before sending the next step",
	})
	Wakes = define(Limit{
		What: "requests in a shard that wake a service or retry a branch", Default: "64", Cause: CauseRequests, RetryAfterMs: 1000,
		Message: "%d requests are waiting for services to respond",
		Hint:    "one request is enough: the service's first response wakes everything that is waiting for it",
	})
)

// The limits of a node.
var (
	DiskSpace = define(Limit{
		What: "free disk space at a shard's leader", Flag: "--min-free-space", Default: "at least 256 MiB", Cause: CauseDisk, RetryAfterMs: 1000,
		Message: "the disk of shard %d's leader is nearly full",
		Hint:    "free up space on the data directory's disk, or lower --min-free-space; open transactions continue meanwhile",
	})
	Memory = define(Limit{
		What: "memory for transactions and messages", Flag: "--memory-limit", Default: byMemoryBudget, Cause: CauseMemory, RetryAfterMs: 1000,
		Message: "node %s has used its memory budget of %d bytes",
		Hint:    "slow down, let unfinished work end, or give the node more memory; see assent status",
	})
	MemoryShare = define(Limit{
		What: "memory for the unfinished work of one service", Flag: "--memory-limit", Default: byFairShare,
		Cause: CauseMemory, RetryAfterMs: 1000,
		Message: "node %s is low on memory, and unfinished work for service %q holds %d bytes in shard %d",
		Hint:    responds + ", or give the node more memory; see assent status",
	})
	OrderKeyMemory = define(Limit{
		What: "memory for the transactions that wait for one order key", Flag: "--memory-limit", Default: byFairShare,
		Cause: CauseMemory, RetryAfterMs: 1000,
		Message: "node %s is low on memory, and the order key %q of service %q holds %d bytes", Hint: freeTheKey,
	})
	Requests = define(Limit{
		What: "requests in flight at a node", Flag: "--max-waiting-requests", Default: "50,000; an eighth more for all but submissions",
		Cause: CauseRequests, RetryAfterMs: 1000,
		Message: "%d requests are in progress", Hint: fewerRequests,
	})
	RequestShare = define(Limit{
		What: "submissions in flight of one identity", Flag: "--max-waiting-requests", Default: byFairShare,
		Cause: CauseShare, RetryAfterMs: 1000,
		Message: "identity %q has %d submissions in progress, and the remaining places are reserved for others", Hint: fewerRequests,
	})
	RequestBytes = define(Limit{
		What: "bodies of requests in flight", Flag: "--memory-limit", Default: "1/16 of that limit, up to 256 MiB; an eighth more for steps",
		Cause: CauseRequests, RetryAfterMs: 1000,
		Message: "the bodies of requests in progress hold %d bytes", Hint: "try again later",
	})
	Connections = define(Limit{
		What: "connections with a REST request in flight", Default: "see [Connections and open files](#connections-and-open-files)",
		Cause: CauseRequests, RetryAfterMs: 1000,
		Message: "%d of %d connections have a request in progress",
		Hint:    fewerRequests + ", or use gRPC, where they share a connection; the coordinator's open file limit bounds its connections",
	})
	ResponseBytes = define(Limit{
		What: "[large responses](#large-responses) that clients have not read yet", Flag: "--max-answer-memory",
		Default: "128 MiB, and as much again for responses to writes", Cause: CauseRequests, RetryAfterMs: 1000,
		Message: "responses that other clients have not read yet hold %d bytes",
		Hint:    "try again later, or request less: a smaller page_size, one service or state",
	})
	Lists = define(Limit{
		What: "wait of a list request for its turn", Default: "the request's timeout", Cause: CauseRequests, RetryAfterMs: 1000,
		Message: "too many list requests are in progress", Hint: "try again later",
	})
	ListTime = define(Limit{
		What: "time to assemble a list", Default: "the request's timeout", Cause: CauseNode, RetryAfterMs: 1000,
		Message: "the list request timed out", Hint: "filter by state or service, or allow more time",
	})
	BulkTime = define(Limit{
		What: "time for an action on many transactions in the console", Default: "the request's timeout", Cause: CauseNode, RetryAfterMs: 1000,
		Message: "the request timed out before reaching this transaction", Hint: "try again",
	})
	Backups = define(Limit{
		What: "backups in progress", Default: "1", Cause: CauseRequests, RetryAfterMs: 5000,
		Message: "another backup is in progress", Hint: "run one backup at a time; an abandoned backup expires after a minute",
	})
)

// Reject returns the error for a request that exceeds the limit. args fill in the format string l.Message.
func (l *Limit) Reject(args ...any) *reason.Error { return l.RejectFor(User{}, args...) }

// RejectFor is like Reject, and also names the service or identity that has reached the limit.
func (l *Limit) RejectFor(u User, args ...any) *reason.Error {
	err := reason.New(l.Code, l.Hint, l.Message, args...)
	err.RetryAfterMs = l.RetryAfterMs
	err.Details = map[string]string{"cause": string(l.Cause)}
	if u.Service != "" {
		err.Details["service"] = u.Service
	}
	if u.Owner != "" {
		err.Details["identity"] = u.Owner
	}
	return err
}

// maxRetryAfterMs caps the retry delay that RejectWait computes from a predicted wait.
const maxRetryAfterMs = 5000

// RejectWait returns the error for work that would wait too long in the named queue. The suggested retry delay is the
// predicted wait minus the allowed wait, since the queue needs that long to become short enough.
func (l *Limit) RejectWait(u User, name string, v Verdict) *reason.Error {
	waitMs, limitMs := v.WaitUs/1000, v.LimitUs/1000
	err := l.RejectFor(u, name, waitMs, limitMs)
	err.RetryAfterMs = max(uint32(min(waitMs-limitMs, maxRetryAfterMs)), l.RetryAfterMs)
	return err
}

// ServiceDown replaces err, the rejection for a limit that a service's work has reached, with an error that says that
// the service is down. The new error keeps the reason code of err, because released clients know that code.
func ServiceDown(err *reason.Error, service string) *reason.Error {
	down := serviceDown.RejectFor(User{Service: service}, service)
	down.Code = err.Code
	return down
}
