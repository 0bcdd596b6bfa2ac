// Package ways tests each guarantee through each way to run a transaction, on three nodes and PostgreSQL.
//
//	Go client --> tap --> nodes --+--> gates --> agent --> PostgreSQL
//	                              +--> gates --> a scripted partner, with a branch, an action and a message
//
// A scenario stops a transaction at a gate, so its situation does not depend on timing. The tap records and repeats the
// client's requests.
//
// To add a way, see ways_test.go. To add a guarantee, see table_test.go.
package ways
