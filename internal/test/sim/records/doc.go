// Package records is a fuzzer that writes log entries directly, without a leader, clients or participants. It therefore
// reaches in milliseconds the states of the lock table that the other simulators reach once in thousands of seeds.
//
//	Generator --entries--> txn.State
//	                   \-> sim.Twins --> the same effects and bytes after loading a snapshot
//	                   \-> the latest release's txn.State --> the same bytes (release_test.go)
//
// Start with run.go, which runs one seed, and then read generator.go.
package records
