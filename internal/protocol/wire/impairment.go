package wire

import "time"

// Target is a part of a service that may have an address of its own: one action, or the participant.
type Target struct {
	Service string `json:"service"`
	Action  string `json:"action,omitempty"` // empty for the participant
}

// Reachability is the result of probing a Target.
type Reachability string

// The results of a probe. Any other value, including the empty one, is inconclusive.
const (
	Reachable   Reachability = "reachable"
	Unsteady    Reachability = "unsteady" // connections are slow, or only some succeed
	Unreachable Reachability = "unreachable"
)

// Impairment describes the network faults that affect one member but not the others.
type Impairment struct {
	Since    time.Time `json:"Since"`
	Isolated bool      `json:"Isolated,omitzero"` // other members cannot connect to it
	Services []string  `json:"Services,omitzero"` // a sorted sample of the services that it cannot connect to
}
