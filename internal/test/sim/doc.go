// Package sim provides the building blocks of the deterministic simulators of the pure core. Each
// simulator is a subpackage that runs the real internal/core/shard, txn and lock on one goroutine. Except in
// exhaust, a single seed determines the whole run.
//
//	single    one shard whose process, log, network and participants fail in every way
//	actions   operations that cannot be prepared, on two nodes that alternate as leader
//	order     order keys and validation of messages, over several shards
//	keys      requests that race for idempotency keys, while their holders move to the archive
//	sessions  interactive transactions, over shards that crash independently
//	cluster   the same clients over several nodes, with every shard replicated
//	steady    hours of steady load during a prolonged fault
//	records   no leader: drawn records, applied beside twins and beside the latest release
//	exhaust   no randomness: every interleaving of events for small configurations
//
// Each seeded simulator embeds a World, which holds the virtual clock and event queue, the random number
// generator, and the counts of the situations reached. Seeds runs many seeds as one test.
//
// Each simulator's package comment describes its model. DESIGN.md says how to run and extend them, and what they assert.
package sim
