// Package rmhttp implements the HTTP/JSON callback protocol for participants. It encodes a call, sends
// it over a pooled connection, and decodes the response. It also calls actions that are gRPC methods.
//
// Responses are interpreted only in decode.go, finish.go, action.go, grpc.go and sign.go. Anything that is not a
// definite response under the participant contract is rm.Indefinite, and the call is retried. Package
// rm/queue decides when a call is sent.
//
//   - transport.go: a call, from its URL to its result
//   - request.go, encode.go, write.go: a request's header, body and wire format
//   - batcher.go, batch.go, batch_response.go: when calls share a request, that request, and its response
//   - response.go: reading a response from the wire
//   - sign.go: request signatures, and responses that reject them
//   - credential.go, credential_file.go: the credentials of actions
//   - conn.go, dial.go: connections, and which addresses are permitted
//   - turns.go: how many TLS handshakes compute at once
//   - proxy.go: connections through a proxy
//   - records.go, quiet_*.go: whether an idle connection can be reused
//   - reading.go: the entry point for interpreting responses, shared with the conformance suite
//   - answer.go, decode.go, finish.go: parsing and interpreting a response's JSON
//   - action.go: requests and responses of actions
//   - body.go, page.go, mask.go: an action's body: decoding it, recognizing HTML, masking secrets
//   - grpc.go, grpc_channel.go, grpc_pool.go: the call of a gRPC action, its connection, and how calls share those
//   - retry_after.go: the delay that a response requests
//   - listing.go: the listing of prepared branches
package rmhttp
