// Package redis is the agent for Redis and Valkey.
//
// Redis has no prepared transactions, so a branch is a reservation. Each step is one Lua script, which runs
// atomically and is logged as a whole:
//
//	prepare   evaluate the commands without writing; store the writes; reserve the keys, and suspend the expiry of written ones
//	commit    evaluate them again; apply them; release the keys and restore the expiry
//	rollback  release the keys and restore the expiry, or leave a tombstone
//
// An error in a script undoes nothing. Every script therefore collects its writes first, and sends them only once none
// of them can fail. Redis cannot keep other clients from writing to a reserved key. If such a write has made the
// commands impossible, the commit applies nothing and reports rolled_back, which the coordinator records as a hazard.
//
// Steps that are waiting at the same time are sent together; see pipeline.
//
// The agent's own keys begin with its prefix. None of them expires.
//
//	PREFIX:meta                       hash: identity, cluster, incarnations and watermarks
//	PREFIX:reserved                   hash: the branch that has reserved each key for writing
//	PREFIX:readers                    sorted set: the branches that have reserved each key for reading
//	PREFIX:branch:TRANSACTION/BRANCH  hash: the branch's record, with the states of an SQL outcome row
//	PREFIX:prepared                   sorted set: the prepared branches, by id
//	PREFIX:ended:SHARDS:SHARD:SERVICE sorted set: the ended branches, by id, until the watermark passes them
//
// The scripts access keys that they do not declare, because only the record tells a commit which keys it needs.
// That is why cluster mode is rejected.
package redis
