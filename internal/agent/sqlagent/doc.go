// Package sqlagent contains what the agents of SQL databases share: the payload and its limits, declared
// operations, results, the classes of no votes, and the settings and metrics of a connection pool.
// It imports no driver. Where it reads or writes SQL, a [Dialect] selects the syntax of PostgreSQL or MySQL.
package sqlagent
