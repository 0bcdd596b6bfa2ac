// Package postgres has the backend drivers for PostgreSQL, and their fast path, groups and own branches.
// It imports no database/sql driver.
//
//	insert the row ──► forbid commits ──► (the work) ──► PREPARE TRANSACTION ──► wait for standbys
//
// Start with driver.go.
package postgres
