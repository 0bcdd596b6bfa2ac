package publish

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
)

// ErrReplaced means that the agent reaches another broker than the one that it has registered.
var ErrReplaced = errors.New("the broker was replaced, or has lost its data: " +
	"if that is intended, restart the agent and run the command that it prints")

// Unidentified is reported for a broker that certainly has no id, and in which the agent may not store an id. Unlike an
// empty id, Unidentified is rejected if the service is registered with a broker that has an id.
const Unidentified = "unidentified"

// NewID returns 16 random hex digits, for a broker that reports no lasting id. The first agent stores the
// new id in the broker.
func NewID() string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}
