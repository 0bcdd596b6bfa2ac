// Package records is a fuzzer that writes log entries directly, without a leader, clients or participants. It therefore
// reaches in milliseconds the states of the lock table that the other simulators reach once in thousands of seeds.
//
//	Generator --entries--> txn.State
//	                   \-> sim.Twins --> the same effects and bytes after loading a snapshot
//	                   \-> the latest release's txn.State --> the same bytes (release_test.go)
//
// Half of the seeds have only sagas, checks and other homes' claims that compete for a few keys. The others add every kind
// of record, valid or not. Half of all seeds go through a restore, mostly with a pause. The property test of
// internal/core/txn uses the same generator.
//
// Start with run.go, which runs one seed, and then read generator.go.
package records
