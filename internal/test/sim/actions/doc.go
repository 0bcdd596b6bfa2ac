// Package actions simulates transactions with operations that cannot be prepared. Some of these actions
// are compensated (undone) after an abort, and others run only after the commit. The real core runs on two
// nodes that alternate as the leader of one shard, in virtual time on one goroutine.
//
//	clients --> leader --> log, applied by both nodes --> the auditor's records
//	             |  ^
//	             v  |  delayed, duplicated, lost
//	          services: prepared branches, actions, clients' local transactions
//
// The auditor (audit.go) checks every call against the log as the caller has applied it, and every record
// against the work that the services have done. At the end it checks that this work matches the
// decisions: every effect of an aborted transaction must be compensated or listed as a hazard.
//
// Clients submit one-shot and interactive transactions with prepared branches, undoable actions and after-commit actions.
// Some transactions have a check. The environment behaves as follows:
//
//   - Nodes (node.go, log.go) crash, mostly during an append, and a deposed leader keeps calling for up to two seconds.
//     Appends are lost, duplicated or moved to a later term. Calls are lost, duplicated or five minutes late.
//   - Services (service.go) refuse, reject connections, return unusable results, fail or hang on particular messages, stay
//     silent until undos are stuck, and end prepared branches on their own. Some are behind gateways that refuse retries.
//     Half of the services keep tombstones and delete old rows; the others store only each call's idempotency key.
//   - Clocks (clocks.go) are eight hours ahead or behind for single requests, in TestSeedsWithCorrectedClocks.
//   - Restores (restore.go) revert the log to a backup, and half of them pause the shard. Services keep the old cluster's
//     effects, and its calls may still arrive.
//   - Operators (operator.go) end branches at the service and then settle them. They resolve hazards, and run or drop the
//     messages that a hazard has held back.
package actions
