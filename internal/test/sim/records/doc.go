// Package records is a fuzzer that writes log entries directly, without a leader, clients or participants. It therefore
// reaches in milliseconds the states of the lock table that the other simulators reach once in thousands of seeds.
//
//	Generator --entries--> txn.State
//	                   \-> sim.Twins --> the same effects and bytes after loading a snapshot
//	                   \-> the latest release's txn.State --> the same bytes (release_test.go)
//
//	generator.go     entries, ids and keys
//	contention.go    sagas, checks and other homes' claims that compete for a few keys
//	transactions.go  any record about a transaction, valid or not
//	registry.go      any record about services and members
//	run.go           one seed: two shards, and for some seeds a restore from a backup
package records
