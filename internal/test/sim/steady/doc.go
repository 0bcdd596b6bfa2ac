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
package steady
