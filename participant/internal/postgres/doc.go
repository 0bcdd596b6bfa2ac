// Package postgres has the backend drivers for PostgreSQL (driver.go), and their fast path, groups and own branches
// (agent.go). It imports no database/sql driver.
//
//	insert the row ──► forbid commits ──► (the work) ──► PREPARE TRANSACTION ──► wait for standbys
//	dialect.go         guard.go                          conclude.go             replication.go
//
// prepared.go names and lists prepared transactions, and cache.go remembers those of this process. check.go rejects
// unsafe servers at startup, and errors.go decides which errors are retried and which are votes.
package postgres
