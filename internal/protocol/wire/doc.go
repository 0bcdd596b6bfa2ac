// Package wire defines the coordinator's requests and responses as plain values. The server builds them
// from REST and gRPC requests, and nodes exchange them as JSON.
//
// Nodes of different versions run in one cluster, so a field never changes its meaning or type, and a
// new field may be absent. TestWireFormatIsPinned in internal/node/cluster checks every message against files that the last
// release wrote.
//
//   - transaction.go: submissions, steps, and the state of a transaction
//   - service.go: registrations and the health of services
//   - registration.go, url.go: validation of a registration
//   - action.go: operations that cannot be prepared
//   - lock.go: keys, their holders and waiters, and deadlocks
//   - cluster.go: nodes and shards
//   - vitals.go: the health of each node
//   - sweep.go: orphaned branches
//   - backup.go: the state of every shard
//   - caller.go, audit.go: the sender of a request, and the audit trail
//   - cause.go: redaction of participants' errors
//   - page.go, forwarding.go: page tokens, and where a request was forwarded
//
// Other messages between nodes are in internal/node/cluster (wire.go), internal/core/shard (message.go) and
// internal/node/cluster/peer.
package wire
