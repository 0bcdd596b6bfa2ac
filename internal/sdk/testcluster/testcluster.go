// Package testcluster marks the ids of the clusters that assenttest starts. Each test has a new cluster, but tests may
// share a database, so a Go service that keeps its branches in rows is not bound to such a cluster.
package testcluster

import (
	"crypto/rand"
	"encoding/hex"
	"strings"
)

// mark is the second half of the id, because participants store an incarnation under the first digits. A random id has
// the mark with a probability of 2^-64.
const mark = "7e577e577e577e57"

// NewID returns the id for a new test cluster.
func NewID() string {
	var random [8]byte
	_, _ = rand.Read(random[:]) // never returns an error; a failure crashes the process
	return hex.EncodeToString(random[:]) + mark
}

// Is reports whether a cluster's id comes from NewID.
func Is(cluster string) bool { return strings.HasSuffix(cluster, mark) }
