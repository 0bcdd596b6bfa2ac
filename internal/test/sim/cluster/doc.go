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
//
// A run starts with one to five nodes, and has one to four shards. Cluster implements the interface sessions.Cluster.
//
//   - Raft runs without pre-votes in a fifth of the seeds, and without leases in a third. It has conflicting log tails,
//     learners and removed voters.
//   - The driver (replica.go) models internal/node/driver. A shard learns of leadership changes late, and may see two changes
//     as one. Proposals are rejected, lost, committed after their leader was deposed, or appended again in a later term. A
//     deposed leader may apply its successor's entries or snapshot before it learns that it was deposed.
//   - Clocks drift and jump. In half of the seeds with wrong clocks, they are off by up to ten minutes or two hours. Clients
//     have correct clocks. If an id is rejected for its time, the client creates a new id from the time in the error. Ten
//     consecutive rejections fail the run.
//   - Faults (node.go, faults.go) include crashes of one or all nodes, slow followers and permanently lost nodes. After a
//     process has been frozen, its shards act before they hear from the log. Partitions isolate every node or a minority,
//     leave one node as a bridge, work in one direction only, or cut off the leader during a decision.
//   - In the series with zones (zones.go), the real planner places the voters while three to six nodes grow by three.
package cluster
