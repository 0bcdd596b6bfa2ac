// Package sqlagent contains what the agents of SQL databases share. It imports no driver. Where it reads or writes SQL, a
// [Dialect] selects the syntax of PostgreSQL or MySQL. DESIGN.md explains groups and rehearsals.
//
// # From a payload to statements
//
// A payload has the client's own SQL (payload.go, scan.go), or names an operation of the file. The [Catalog] (catalog.go) binds
// such an operation's statements. They are written by hand (parse.go, file.go), or derived from declared changes (derive.go).
//
// # How a statement reaches the database
//
// Unless a branch's operations reserve, the agent's own package runs them in a prepare or an execute, and the database holds the
// branch as a prepared transaction. This package only collects the results (result.go) and classifies refusals (refusal.go).
//
// If they reserve, [Reservations] (reservations.go, plan.go) commits the reserve at the prepare, and the confirm or cancel at the
// decision. Each of these takes its key locks (key_locks.go), and runs through the agent's [Engine] in one of three ways:
//
//   - In a group, which is one local transaction for several calls (group.go, group_run.go). This is the way of a branch's first
//     prepare, and of the decision of a branch that has voted in this process's groups (open_plans.go). A call enters the queue
//     directly, or through participant.Carry if it has to wait for anything else (group_entry.go, group_queue.go).
//   - In a group that sends its COMMIT with its statements. That needs a [CheckingTx], which only PostgreSQL has, and declared
//     changes without a result or a rehearsal (commitAtOnce in group_run.go).
//   - Alone, in a local transaction of the SDK ([Engine.RunAlone]). This is the way of every other call: a duplicate, the decision
//     of another process's branch, a slow operation (pace.go), or a call that has met a locked row (blocked.go, row_wait.go).
//     An operator's repair runs alone too, with the latest file's statements (repair.go).
//
// Two things change which statements run. A group merges the takes and gives of its calls (group_merge.go). A prepare may
// rehearse its phases behind a savepoint, in a group or alone (rehearsal.go, rehearsal_policy.go).
//
// Without a call, statements reach the database in these ways:
//
//   - Expired holds are returned in the background (holds_expiry.go, holds_pass.go, holds_return.go).
//   - Holds are moved after a migration (holds_migrations.go, holds_move.go).
//   - A file's statements are checked without being run: when it is loaded, later again, and for --check (check.go, privileges.go).
//     The checks also find what may write (verbs.go, routines.go), and the numbers that may be rounded (rounding.go).
//   - --check runs the examples, and rolls them back (example.go).
//
// settings.go, pools.go, spares.go and metrics.go concern the connection pool.
package sqlagent
