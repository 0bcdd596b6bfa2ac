// Package cluster simulates a whole cluster from one seed. Every replica of every shard runs the real
// core on top of a modelled Raft, in virtual time on one goroutine.
//
//	clients (package sessions) --> any node --> the presumed leader
//	                                               |
//	                   +---------------------------+
//	                   v
//	shard.Shard <--> driver <--> raft <== votes, appends, snapshots ==> other nodes
//	                  |  ^
//	                  v  |
//	   participants, other shards' leaders
//
// Raft is modelled message by message (raft.go), with terms, votes, pre-votes, a separate log and
// unsynced tail per replica, snapshots, leadership transfer, and single-member configuration changes.
// Raft's safety properties are asserted at every step: a term has at most one leader, a leader has all
// committed entries, and committed entries never change. Any other failure is therefore a bug in the core.
//
// The clients, the participants and the checkers of client histories come from package sessions. This
// package's auditor (audit.go) checks every entry, call, message and response as it is produced.
package cluster
