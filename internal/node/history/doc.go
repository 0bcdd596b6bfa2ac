// Package history is a node's archive of the transactions that its replicas have forgotten. A record that it
// returns is true, and it reports which records it lacks. Only idempotency keys rely on the absence of a record.
//
//	shard loops --Add--> bounded queue --> writer --+
//	other nodes --Fill------------------------------+--> segments <-- Get, Search, Export, Read
//
// Each shard numbers what it forgets, identically on every replica. A segment holds a run of consecutive numbers
// of one shard, so a gap is whatever lies between two segments. It consists of two files:
//
//	history/<cluster>-<incarnation>/<shard>/<first number>-<salt>.rec   the records, append-only (segment.go)
//	history/<cluster>-<incarnation>/<shard>/<first number>-<salt>.idx   their index (index.go)
//
// The index of an open segment is in memory. It is written once, when the segment is sealed, and can always be
// rebuilt from the records. No segment is ever compacted, and expiry deletes the files of a shard's oldest segment.
// A general key-value store would cost more CPU time for each record, free space late, and end the process on
// errors that the archive must survive.
//
// The idempotency keys of a segment outlive it in a key file, which only time deletes:
//
//	history/<cluster>-<incarnation>/<shard>/<first number>-<last number>.key   (key_file.go, thin.go)
//
// key_promise.go decides when missing keys block new ones, and key_capacity.go when there is no room for more.
// backlog.go keeps the records that the disk does not take, and spare_keys.go makes their keys durable.
//
// Records are synced only before a snapshot of the shard is stored, and when their segment is sealed. What a
// crash loses is written again when the log is replayed.
//
// Start with store.go, which has the queue and the writer, and view.go, which has what readers see. Lookups and
// searches enter through search.go.
package history
