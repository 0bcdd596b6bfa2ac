// Package pghandler keeps Assent's lock timeouts away from the exception handlers of PostgreSQL functions.
//
// EXCEPTION WHEN OTHERS catches a lock timeout, so a function could skip its write while its transaction commits. It does
// not catch a cancellation. Work therefore runs in one of two ways:
//
//	the database has a handler    Key.Lift, then the work   a Watcher cancels a long lock wait
//	it had none a moment ago      the work, then Check      a lock wait ends with the lock timeout
//
// Searching the catalog before all work would be too slow, so callers cache the result, and a migration can make it
// outdated. Check closes that gap. Work that has met a lock timeout has taken at least that long, so only slow work pays
// for a new search.
//
// Using a Watcher in every database would be simpler. But the server's own timeout needs neither a second connection nor a
// privilege, and the work can change it. A statement timeout cannot replace it either, because that also ends slow work.
// Go participants always use one, though, because their work may have a handler in a DO block.
package pghandler

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// UserFunctions is a FROM clause with a WHERE clause, for the functions that the database's users have added. Their OIDs
// begin at 16384. A condition on them must follow, and then END. The CASE spares that condition Assent's own functions.
const UserFunctions = `FROM pg_catalog.pg_proc WHERE oid >= 16384 AND
	CASE WHEN pronamespace::regnamespace::text IN ('assent_v1', 'assent_local', 'assent_change') THEN false ELSE `

// Functions is a FROM clause with a WHERE clause, for the functions that may catch a lock timeout. In a language that an
// extension has added, such as PL/Python, any function may. assent_v1.has_handlers repeats this condition.
const Functions = UserFunctions + `prolang >= 16384
	OR prosrc ~* 'exception.*when.*[[:<:]](others|lock_not_available|object_not_in_prerequisite_state|55P03|55000)[[:>:]]' END`

// Exists is an SQL condition that holds if the database has any of Functions.
const Exists = `EXISTS (SELECT ` + Functions + `)`

// Fingerprint is an SQL expression whose text changes when a function is added, changed or dropped. Until then, the result of
// Exists stays valid. It is cheap, because it reads no function's text. assent_v1.has_handlers repeats this expression.
const Fingerprint = `(SELECT pg_catalog.concat(count(*), ' ', sum(xmin::text::bigint)) FROM pg_catalog.pg_proc WHERE oid >= 16384)`

// Lifetime is how long the result of Exists may be cached without a look at the Fingerprint.
const Lifetime = 10 * time.Second

// The times from which Check can measure.
const (
	SinceBegin   = `pg_catalog.transaction_timestamp()`
	SinceRequest = `pg_catalog.statement_timestamp()` // for several statements in one string
	SinceNoted   = `pg_catalog.to_timestamp(pg_catalog.current_setting('assent.noted')::pg_catalog.float8)`
)

// NoteTime is the statement that SinceNoted needs. No setting changes the text of a numeric, unlike that of a timestamp.
const NoteTime = `SELECT pg_catalog.set_config('assent.noted',
	extract(epoch FROM pg_catalog.clock_timestamp())::numeric::pg_catalog.text, true)`

// Plain SQL cannot raise an error, so Check reads this setting, which does not exist.
const missingSetting = "assent.a_function_may_have_caught_a_lock_timeout"

// Check returns a statement that fails if the timeout has passed since a given time, and the database has any of Functions.
// The subquery makes the server test the time first.
func Check(since string, timeout time.Duration) string {
	return failIfAny + ` AND (SELECT pg_catalog.clock_timestamp() - ` + since + ` >= ` + interval(timeout) + `)`
}

// CheckChanged is like Check, for work that has yet to run. It searches only if the Fingerprint is no longer $1.
const CheckChanged = failIfAny + ` AND (SELECT ` + Fingerprint + ` <> $1)`

const failIfAny = `SELECT pg_catalog.current_setting('` + missingSetting + `') ` + Functions

// CheckFailed reports whether err is the error that Check provokes.
func CheckFailed(err error) bool {
	var server interface {
		error
		SQLState() string
	}
	return errors.As(err, &server) && strings.Contains(server.Error(), missingSetting)
}

// Caught explains why work is undone after a failed Check.
const Caught = "a function that was added or changed just now may have caught a lock timeout"

func interval(d time.Duration) string { return fmt.Sprintf("interval '%d ms'", d.Milliseconds()) }
