// Package postgres adapts a PostgreSQL database so that package agent can run it as a participant. Operations
// are SQL statements, and a branch is a prepared transaction.
//
//	prepare ──► participant SDK ──► outcome row, statements (worker.go), PREPARE TRANSACTION
//	execute ──► SDK ──► outcome row, statements, in a local transaction that stays open until the prepare
//	commit, rollback ──► SDK ──► COMMIT PREPARED, ROLLBACK PREPARED, tombstone
//
// The SDK handles votes, duplicate and reordered calls, and recovery (participant.PostgreSQLPrepared).
package postgres
