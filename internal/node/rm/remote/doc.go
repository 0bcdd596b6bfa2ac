// Package remote calls participants over the network: with the HTTP/JSON protocol, or as gRPC methods. Both protocols
// share credentials, signatures, dialing, the masking of secrets, and the rules for an action's response.
//
// Anything that is not a definite response under the participant contract is rm.Indefinite, and the call is retried.
// Package rm/queue decides when a call is sent.
//
// Start with Transport.sendCall in transport.go, which follows a call from its URL to its result. Then read reading.go and
// action.go, which interpret responses, and grpc.go for what differs with gRPC.
package remote
