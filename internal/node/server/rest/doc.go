// Package rest defines the JSON requests and responses of the REST API, for the server and the command
// line. The JSON names match the API contract and the proto file.
//
//   - transaction.go, step.go, lock.go, service.go, instance.go, declaration.go, cluster.go, health.go,
//     audit.go, finding.go, history.go, batch.go: one subject each
//   - status.go: error responses
//   - header.go: Assent's own headers
//   - encode.go, decode.go: conversion between JSON and these types
//   - value.go: durations and times
package rest
