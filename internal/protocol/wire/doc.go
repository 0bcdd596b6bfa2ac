// Package wire defines the coordinator's requests and responses as plain values. The server builds them
// from REST and gRPC requests, and nodes exchange them as JSON.
//
// Nodes of different versions run in one cluster, so a field never changes its meaning or type, and a
// new field may be absent. TestWireFormatIsPinned in internal/node/cluster checks every message against files that the last
// release wrote.
//
// Each subject has one file. Start with transaction.go (submissions, steps and their results) and service.go
// (registrations).
//
// Other messages between nodes are in internal/node/cluster (wire.go), internal/core/shard (message.go) and
// internal/node/cluster/peer.
package wire
