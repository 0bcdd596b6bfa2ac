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
// Services also reject connections, fail only on certain messages, and sit behind gateways that reject
// retries. The cluster may be restored from a backup (restore.go).
package actions
