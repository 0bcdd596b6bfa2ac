// Package change compiles declared changes, such as {take: account.balance, by: customer}, to reservations. It does no I/O.
//
//	operations file ──Parse──► Operation ──┐
//	                                       ├──Compile──► Derived: the YAML of a hand-written reservation
//	database's catalog ──────► Table ──────┘
//
// The worst case goes into the real column: take early, give late, and undo by the opposite change. A journal of pending
// changes would be invisible to the application's own SQL, and restoring the old value would overwrite other writers.
//
// A confirm or cancel must not fail, so Compile rejects whatever could make it fail. When in doubt, it rejects.
//
//	parse.go, name.go   what the file says
//	table.go            what the catalog says
//	tinyint.go          whether a tinyint(1) is a boolean
//	expression.go       which columns a constraint uses, and whether it is a bound
//	compile.go          the order of the steps, and what the operations of a file must agree on
//	resolve.go          from names to columns
//	condition.go        the forms of if
//	rules.go            what is rejected
//	warnings.go         what is only a warning
//	amount.go           the bounds of an amount
//	version.go          the column for an application's optimistic locking
//	use.go, append.go   the rules and statements of those verbs
//	locks.go            keys and their modes
//	params.go           parameters from the types of columns
//	phases.go, sql.go   the statements
//	facts.go            what a reserve leaves for the later phases, and what those report
//	hold.go             the variants that the key hold adds to an operation
//	hold_phases.go      their statements
//	hold_return.go      the statements that return expired holds
//	mergeable.go        the statements that serve several calls at once
//	render.go           the YAML
package change
