// Package mysql has the backend drivers for MySQL and MariaDB (driver.go, xa_driver.go, xa_finish.go), and their
// groups and own branches (agent.go, own_votes.go). It imports no database/sql driver.
//
//	wait for a slot ──► configure the session ──► XA START … XA PREPARE ──► keep the connection (MariaDB)
//	slots.go            server.go                 xa.go, tx.go, joined.go   attached.go
//
// owner.go finds and kills the session that holds a branch. dialect.go has the tables and queries, statement.go
// inlines their arguments, and errors.go decides which errors are retried and which are votes.
package mysql
