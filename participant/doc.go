// Package participant makes a Go service a participant in Assent's two-phase commit.
//
// The service implements Handler on its own database: Prepare reserves, Commit confirms and Rollback
// cancels. (Preparer, below, is an alternative, and Config.Operations declares either kind of work
// together with its lock keys.) The package provides the rest of the participant
// contract: one execution per branch despite duplicate calls, even across processes; votes that
// survive a crash; tombstones; and checks of ordering, digests and fencing tokens. It keeps one
// outcome row per branch in the service's database. The row is written first, in the same local
// transaction as the work, so that the two are atomic.
//
//	            prepare: yes                  commit
//	 (no row) ───────────────► prepared ───────────────► committed
//	   │ │ │                       │ rollback                ▲
//	   │ │ │  rollback             ▼                         │
//	   │ │ └─────────────────► rolled_back ◄──┐ rollback     │
//	   │ │    prepare: read_only              │              │
//	   │ ├─────────────────► read_only ───────┘              │
//	   │ │    prepare: no                                    │
//	   │ └─────────────────► refused                         │
//	   │      one-phase prepare: yes                         │
//	   └─────────────────────────────────────────────────────┘
//
//	prepare   in prepared or committed, repeats the vote and the results; in
//	          rolled_back or refused, votes no; in read_only, repeats read_only
//	commit    without a row: 404 {"outcome":"unknown"}, and nothing is written;
//	          in rolled_back or refused: 409 {"outcome":"rolled_back"}
//	rollback  without a row, writes rolled_back (the tombstone); in committed:
//	          409 {"outcome":"committed"}
//	status    reads and never writes
//
// A prepared branch never expires: only the coordinator's commit or rollback ends it. The rows of
// ended branches are deleted once the coordinator reports that it has forgotten their transactions
// (forgotten_below).
//
// A call with a lower term than the highest seen for its branch, or with an older fencing token, gets
// a 412 and changes nothing. (A 409 on prepare would count as a no vote, which a stale call must not
// cause.)
//
// The database also stores an identity, generated on first start. The registration includes the identity, so that no
// other database can take over the service's name. Every call includes the identity too, and a call intended for other
// data gets a 421.
//
// A service that implements Executor can also execute operations before the prepare, so that an interactive
// client sees their results. The operations run in a local transaction that stays open between calls. That
// transaction's outcome row excludes other executions of the branch, but nothing is durable yet: a branch
// whose open transaction was lost votes no.
//
//	           execute               prepare: yes
//	(no row) ──────────► (open) ─────────────────────► prepared, committed
//	                        │ rollback, refusal,
//	                        │ idle limit, restart
//	                        └──────────────────► rolled_back, refused, (no row)
//
// The database is SQLite, PostgreSQL, MySQL or MariaDB. All but SQLite have a second mode, PostgreSQLPrepared or
// MySQLPrepared, in which the service implements only Preparer and works on the real rows as in any local transaction.
// The database holds the work as a prepared (XA) transaction until the decision. Outcomes and responses are the same,
// but a prepared branch is represented by that transaction instead of by a row.
//
//	                         Handler                    Preparer
//	service implements       Prepare, Commit, Rollback  Prepare
//	from prepare to commit   the service's reservation  the server locks the rows
//	concurrent readers see   what the service exposes   the previous state
//	server needs             nothing                    max_prepared_transactions, or XA_RECOVER_ADMIN
//	long coordinator outage  reservations remain        locks remain and hold back VACUUM or purge
//
// Work that cannot be prepared is an Action. It either runs immediately and is undone (compensated) if
// the transaction aborts, or runs after the commit. Mark ties a local transaction to actions of the
// second kind, as in a transactional outbox. Actions keep their outcome rows in a separate table, with
// a separate forgotten_below. An ExternalAction calls another system, and has no rows.
//
// An Inbox lets the consumer of a queue handle each message once.
//
// Middleware and Transport propagate a transaction's id between services that call each other.
//
// When the coordinator abandons a call and retries it, the work continues, and the branch's next call
// waits for it. Work may therefore take longer than one attempt; see Carry.
//
// The package has three layers. Handler or Preparer is the service's work on a *sql.Tx. Participant
// maintains the outcome rows around that work. NewHandler is the HTTP binding for any Resource,
// including participants that store their outcomes elsewhere.
//
// # Typed handlers
//
// The methods WithPrepare, WithDo, WithUndo and their like set a function that takes a decoded payload:
//
//	type Booking struct {
//		Room   string `json:"room"`
//		Nights int    `json:"nights"`
//		Note   string `json:"note,omitzero"`
//	}
//
//	"book": participant.Action{Locks: []participant.LockTemplate{{Key: "room/{room}"}}}.WithDo(book).WithUndo(cancel),
//
// The type is the handler's contract. An instance declines a payload that does not fit, so that the coordinator can try
// another version. If none takes it, an operation or an undoable action is refused, and an undo, a commit or a rollback
// waits. Payloads are decoded as by encoding/json, with these additions at every depth:
//
//   - A field is required, unless it is a pointer or has the option omitzero or omitempty. A null counts as absent, except
//     for a type whose zero value is encoded as null, such as a slice.
//   - A field that the type lacks is unknown, unless it is null or is an operation's "op". Only a message runs without an
//     unknown field, and the coordinator reports that.
//   - A type takes any field if it is a map, an interface or a json.RawMessage, has its own unmarshaler, or collects the
//     other fields in a map with the tag `json:",embed"`. So does a function that is set without those methods.
//
// The type of Do determines which fields of an undo are unknown. The undo's own types only have to decode the payload and
// the result. Likewise, the type of Prepare determines which fields of a commit or rollback are unknown. None of them waits
// for a field that its own Do or Prepare has dropped. CheckPending finds the pending work that a new version could not take.
//
// # Source layout
//
// This package has the public types, and runs the service's work. Assent's internal/protocol/outcome decides each transition.
// Start with prepare.go and finish.go, which have the votes and the decisions.
//
// The mechanics are in packages under internal, which never import this one:
//
//	serve                     HTTP authentication, bodies and batches
//	payload                   decodes payloads, and finds unknown and missing fields
//	registry                  requests to the coordinator: registrations and pending work
//	fence                     identities, clusters, incarnations and watermarks
//	diagnose                  errors that are safe to show
//	localtx                   local transactions and their retries
//	sqlite, postgres, mysql   each database's drivers: its SQL, sessions and errors
//	backend                   applies transitions to the rows, through the driver that New chooses
//	pool                      connections for commits when the pool is full
//	store                     the format of the tables, and what a dialect provides
//	protocol                  shared ids and errors
package participant
