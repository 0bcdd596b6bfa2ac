// Package steady simulates hours of steady load while one part of the system has a prolonged fault, which
// the code calls trouble: an unresponsive service, a shard whose node is down, clocks that are minutes or
// hours apart until they are corrected, or lock releases that are lost when their sender crashes. The real
// core runs with several shards, in virtual time on one goroutine.
//
//	calm --------- fault --------------- repaired, calm ------- no load
//	 |              |                     |                      |
//	 baseline       the same work         the past fault causes  everything is
//	 cost of work   has the same cost     no rejections          forgotten
//
// The other simulators check correctness. This one checks fault isolation: transactions that do not
// involve the faulty part must not notice the fault. Clients arrive at a steady rate regardless of what
// happens to earlier ones, and most of them use neither the unresponsive service nor the unavailable
// shard. These clients must not be rejected or delayed, messages and memory must stay proportional to the
// load, and locks must be released on time. Each guarantee is checked by a method of the auditor (audit.go).
//
// A run has one to three shards, each on its own node with a fast, ordered log (node.go). A faulty service is silent or
// rejects connections. The clocks of nodes and clients are off by up to two hours. A backup may also be taken under load,
// and restored together with its participants (backup.go).
//
// Most limits are set low enough for a run to exceed them (options.go). The limit on the claims that are examined cannot
// be lowered, so every fourth seed has a load that is high enough to exceed it. TestRealLimits uses the default limits.
package steady
