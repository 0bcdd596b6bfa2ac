// Package plainsql tests that SQL does the same through an agent as in a plain transaction: it leaves the same data and
// returns the same values, or it is refused.
//
//	        +--> plain transactions, each on a new connection --> outcome --+
//	case ---+                                                               +--> equal, unless the case lists an exception
//	        +--> a way --> agent --> its pool, or PgBouncer ----> outcome --+
//
// A case runs as two transactions if they share a group, or if the second looks for what the first has left in its session.
// An exception is a refusal or a documented difference, and it must occur. An agent that refused everything would fail.
//
// On PostgreSQL, a metric also shows which path each branch took.
//
// To add a way, see ways_test.go. To add a case, see cases_test.go.
package plainsql
