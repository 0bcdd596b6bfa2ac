// Package testkit has what most tests need: polling, error checks, HTTP requests, a log buffer and a reader of metrics.
//
// It imports only the standard library. So the tests of any package can use it without an import cycle, and the tests
// of public packages add nothing to a user's go.sum. Helpers that need more live beside it, in nodetest and metrictest.
package testkit
