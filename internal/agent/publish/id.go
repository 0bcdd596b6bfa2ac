package publish

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
)

// ErrReplaced means that the agent reaches another broker than the one that it has registered.
var ErrReplaced = errors.New("the broker was replaced, or has lost its data: " +
	"if that is intended, restart the agent and run the command that it prints")

// Unidentified is the id of a broker that certainly has none, and in which the agent may not store one. Unlike an empty
// id, it is rejected by a service whose broker has an id.
const Unidentified = "unidentified"

// NewID returns 16 random hex digits, for a broker that reports no lasting id. The first agent stores them there.
func NewID() string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}
