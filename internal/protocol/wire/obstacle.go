package wire

import "time"

// ObstacleCause says why a node's calls to a service would fail.
type ObstacleCause string

// The causes of an Obstacle. A reader must accept others.
const (
	LacksCredential  ObstacleCause = "credential"    // an action names a credential that the node does not have for its host
	NetworkForbidden ObstacleCause = "allow_network" // the service's address is outside the node's --allow-network
	OtherSigningKeys ObstacleCause = "signing_keys"  // the node has none of the signing keys of other nodes
	CannotConnect    ObstacleCause = "connection"    // the node cannot connect, although another node can
	CallerRejected   ObstacleCause = "rejected"      // the service rejects the node, and accepts another node
)

// Obstacle describes the services that a member could not call if it led, for one cause.
type Obstacle struct {
	Member   string        `json:"Member"`
	Cause    ObstacleCause `json:"Cause"`
	Services []string      `json:"Services"`       // a sample, which is never empty
	Flag     string        `json:"Flag,omitzero"`  // the setting that the first service needs, if that is known
	Error    string        `json:"Error,omitzero"` // for the first service; may quote it
	Since    time.Time     `json:"Since,omitzero"`
	Standby  bool          `json:"Standby,omitzero"` // the member is drained, or outside --leader-zones
}

// MaxObstacleServices limits Obstacle.Services.
const MaxObstacleServices = 8
