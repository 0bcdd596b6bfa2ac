// Package client tests the Go client (the module's root package) against real coordinators.
//
// The tests are not in the root package because `go mod tidy` follows the tests of every package that a
// program imports. There, they would add all of the server's dependencies to each user's go.sum.
package client
