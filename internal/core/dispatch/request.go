// Package dispatch defines the part of a call to a participant that the shard decides, and the driver passes on whole:
//
//	shard.Call --driver--> rm.Call --> rm/queue --> rm/remote or rm/local
//
// Both kinds of Call embed Request. A new field belongs here, unless the driver must translate or supply its value.
package dispatch

// Request says what a call asks of a service, and how the call is scheduled.
type Request struct {
	Service     string
	Generation  uint64 // of the registration that the branch is bound to
	Term        uint64 // orders leaders
	Attempt     uint32 // orders the calls of one leader, starting at 1
	Token       string // fencing token; later grants of a key compare greater as text
	TraceParent string // W3C trace context in the format of trace.Of; may be empty

	Operations [][]byte // payloads, each compact JSON, in order; unset for commit and rollback
	// Digest, in a prepare or an execute, covers the operations: d0 = empty, di = SHA-256(d(i-1) || payload). The chain
	// starts with the operations of earlier executes.
	Digest   [32]byte
	First    uint32 // execute only: index of this call's first operation among the branch's executed ones
	Executed uint32 // prepare only: number of operations that were executed earlier and are not included
	// Execution is the participant's id for the open local transaction, from the response to an earlier execute of the
	// branch. The id lets a participant detect that it has lost that local transaction, even if a late duplicate of an
	// execute has opened a new one. The id has at most 64 bytes, and is empty if unknown. Only execute and prepare use
	// it.
	Execution string
	// FirstBeganMs, in an execute, is the Unix time at which the transaction's first attempt began. Older transactions
	// have priority.
	FirstBeganMs uint64
	// DecidedBy, in a prepare of a local commit, names the service whose database decides the transaction.
	DecidedBy string
	// Opened means that results of the branch may already have been returned to the client. If the participant does not
	// have the branch open, the participant must refuse rather than start over. Opened is set only on a first execute
	// without Execution, by a leader that does not know what the previous leader did.
	Opened bool
	// OnePhase, in a prepare, requests an immediate commit, so a yes vote means committed. In a rollback,
	// it means that a one-phase commit was requested, so the response decides the transaction.
	OnePhase bool
	// Own, in a prepare, means that the client has prepared the branch or failed to. The call has no operations, and the
	// participant only votes.
	Own bool
	// MayWait allows the participant to make this prepare wait for a conflicting transaction. It is set if the
	// transaction is not known to hold locks in any database, so that waiting causes no deadlock across databases. That
	// requires that no branch has voted yes, and that the client runs no database transaction itself (an own branch or a
	// local commit).
	MayWait bool

	AfterCommit bool   // do and validate only: the action runs after the commit
	Action      string // actions only: the action's name; its payload is the only element of Operations
	Result      []byte // undo only: the JSON value that do returned; nil if none or unknown
	Checked     bool   // undo only: the undo may drop only the fields in Dropped
	Dropped     string // undo only: the fields that the do has dropped
	// Unrecorded, in a do or an undo, means that the action has an undo but no tombstone. MayHaveRun means that an
	// earlier attempt may have reached the service.
	Unrecorded, MayHaveRun bool

	// OriginalToken is the token that a message had before a restore. CommittedIn is the incarnation of the cluster
	// that had committed the message's transaction when the backup was taken. Either field may be zero. Republish asks
	// for delivery even if the receiver's record of the message has expired.
	OriginalToken string
	CommittedIn   uint32
	Republish     bool

	// The fields below affect only when the call is sent, and to which instance.

	// Instance gave the branch's latest definite response under this leader. It may hold the branch, and so is tried
	// first. It may be empty.
	Instance string
	Failures uint32 // earlier attempts of this call that failed; each moves on to the next instance
	Timeouts uint32 // earlier attempts of this call that timed out; each extends the next timeout
	// TimeLeftUs is what remained of the transaction's timeout when the call was made. TimeLeftUs is 0 if the response is
	// needed even after the timeout. A call whose response would come too late leaves its slot to other calls.
	// For a validation, TimeLeftUs is how long the call may wait to be sent.
	TimeLeftUs int64
	// TxnTimeoutUs is the timeout of the transaction without the allowance for its actions, if TimeLeftUs is set.
	TxnTimeoutUs int64
	// ReserveUs is the least time that the transaction must have left for the call to be worth a slot under overload.
	ReserveUs int64
	// Turns is how many calls to the service follow from this one, including itself. It may be 0 if that is unknown.
	Turns int
	// Overloaded means that work like this is being rejected. If OvertakesUs is not 0, the call goes ahead of such work
	// that has waited for longer than that.
	OvertakesUs int64
	Overloaded  bool
	// Inherited is set on a new leader's first call to a branch that it took over from an earlier leader. Failures is
	// then 0, although the call may have been failing for days, so the call is scheduled like a retry.
	Inherited bool
	// Background means that the transaction has time to spare. Background calls may form a long queue, so they wait in
	// a queue of their own.
	Background bool
	// Small means that the identity that submitted the transaction sends little work. The call then does not wait
	// behind a flood of calls from other identities.
	Small bool
	// Continues means that the transaction already has work at the service. The call goes ahead of new work.
	Continues bool
	// Urgent means that other transactions wait for a key of this transaction, or that the last attempt was throttled.
	// An urgent call also goes ahead of new work.
	Urgent bool
	// Tombstone, in a rollback or an undo, means that no call of the branch is known to have done any work, and that
	// nothing is known to wait for its keys. Unless one is in flight, this call goes behind useful work.
	Tombstone bool
	// Check, in a do, means that the response decides the transaction. Like a commit, it does not wait for a declared rate.
	Check bool
}
