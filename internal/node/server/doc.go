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
// Start with transactions.go, which is such a file, and then read bind in handler.go. Before its handler runs, a request
// passes gate.go (identity and role) and admission.go (limits on requests in flight, which pages may bypass). guard.go
// decides which services the caller may name, and which data it may see.
//
// The REST API is written manually rather than derived from gRPC with grpc-gateway. Its JSON is a separate
// contract, with strict input validation and payloads that are preserved byte for byte.
package server
