// Package server speaks the public API: REST/JSON and gRPC in front of one
// Coordinator. It translates, checks and maps errors; it decides nothing.
//
//	REST  JSON    -> rest.*Body --+                          +-> JSON
//	                              +-> rules -> Coordinator --+
//	gRPC  message -> rest.*Body --+  (in one place)          +-> message
//
// Both protocols meet in the types of internal/rest, so that a request means the same and is
// refused for the same reasons whichever way it came. The rules need no state: what passes them is
// refused only for what the coordinator knows.
//
// methods.go has the table of all requests. Each subject has one file, with the REST handler, the
// RPC, the rules and the answers of its requests:
//
//   - transactions.go: submit, read, list, roll back
//   - steps.go: transactions that are made step by step
//   - actions.go: what operations and registrations say of actions
//   - settle.go: what an operator ends by hand
//   - locks.go: keys, who waits for them, deadlocks
//   - services.go, cluster.go, findings.go, backup.go
//   - health.go: probes and metrics
//
// These serve all of them:
//
//   - server.go, coordinator.go: the server's life, and what it asks of a node
//   - rest.go, mux.go: the frame around REST requests, and the way to it
//   - grpc.go, proto.go: the frame around calls, and the values of messages
//   - gate.go, gate_grpc.go, rates.go: who is calling, and whether they may; before the body is read
//   - guard.go, redact.go: the services that they may name, and the data that they may see
//   - trail.go: the audit log
//   - admission.go: how much is worked on at a time (admit), over both protocols. Pages may leave it out: see method
//   - host.go, addressee.go: requests that are meant for another host or cluster
//   - errors.go, errors_grpc.go: reasons, statuses and how they are told
//   - answers.go, answers_size.go, answers_fit.go: large answers
//   - turns.go: long lists, a few at a time
//   - limits.go, checks.go, connections.go, metrics.go, trace.go
//
// REST is written by hand, not derived from gRPC by grpc-gateway: its JSON is a
// contract of its own, with strict input and payloads kept byte by byte.
package server
