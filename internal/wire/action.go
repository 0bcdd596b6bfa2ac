package wire

import (
	"time"
)

// Action is how a service is asked for something that it cannot prepare.
type Action struct {
	Name       string        `json:"Name"`
	DoURL      string        `json:"DoURL"`
	UndoURL    string        `json:"UndoURL"`    // empty: it runs after the commit
	Tombstone  bool          `json:"Tombstone"`  // an undo that comes first makes it refuse
	Refused    []uint32      `json:"Refused"`    // HTTP statuses that say no, besides 422
	Credential string        `json:"Credential"` // names headers in the nodes' configuration
	Timeout    time.Duration `json:"Timeout"`    // of one try; zero: that of a prepare
}

// Check is the action that is asked whether to commit while a transaction's client is silent.
type Check struct {
	Service string `json:"Service"`
	Action  string `json:"Action"`
	Payload []byte `json:"Payload"`
}
