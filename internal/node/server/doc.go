// Package server implements the public API: REST/JSON and gRPC in front of one Coordinator. It translates
// and validates requests and maps errors. It makes no decisions about transactions.
//
//	REST  JSON    --+                                            +-> JSON
//	                +-> params, input -> handler -> Coordinator -+
//	gRPC  message --+                    (validates)  (guard)    +-> message
//
// Each request has one typed handler, which bind connects to both protocols. A request therefore has the
// same meaning and is rejected for the same reasons over either. Validation is stateless: a request that
// passes it can only be rejected because of the coordinator's state.
//
// Each subject has one file with everything about its requests: their part of the Coordinator interface,
// their routes and roles, handlers, guard methods and converters.
//
//   - transactions.go: submit, get, list, roll back
//   - batch.go, workers.go: several submissions in one request
//   - history.go: searches that include archived transactions, their export, and the state of the archives
//   - steps.go: interactive transactions
//   - settle.go: manual repair by an operator
//   - locks.go: locks, waiters, deadlocks
//   - services.go, instances.go, cluster.go, findings.go, audit.go, backup.go
//   - health.go: probes and metrics
//
// The other files are shared by all requests:
//
//   - server.go: the server's lifecycle
//   - methods.go, handler.go: the list of all requests, and the binding of handlers to the protocols
//   - operations.go, actions.go: the operations in submissions and steps, and the actions in registrations
//   - declarations.go: the declared operations in registrations
//   - rest.go, mux.go: common handling and routing of REST requests
//   - grpc.go, proto.go: common handling of gRPC calls, and conversion of message values
//   - gate.go, gate_grpc.go, rates.go: authentication, role checks and rate limits, before the body is read
//   - guard.go, redact.go: which services a caller may name, and which data it may see
//   - auditlog.go: the audit log
//   - admission.go: limits on requests in flight, for both protocols. Pages may bypass them: see method
//   - host.go, cluster_header.go: rejection of requests that are meant for another host or cluster
//   - errors.go, errors_grpc.go: mapping of reasons to statuses, and encoding of errors
//   - responses.go, responses_size.go, responses_fit.go: large responses
//   - list_limiter.go: the limit on concurrent list requests
//   - limits.go, checks.go, connections.go, tls.go, values.go, metrics.go, trace.go
//
// The REST API is written manually rather than derived from gRPC with grpc-gateway. Its JSON is a separate
// contract, with strict input validation and payloads that are preserved byte for byte.
package server
