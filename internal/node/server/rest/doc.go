// Package rest defines the JSON requests and responses of the REST API, for the server and the command
// line. The JSON names match the API contract and the proto file.
//
// Each subject has one file. Start with transaction.go, and then read decode.go, which parses requests strictly.
package rest
