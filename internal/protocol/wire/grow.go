package wire

// GrowRequest is a request to split a cluster's only shard.
type GrowRequest struct {
	Shards uint32 `json:"Shards"`
	DryRun bool   `json:"DryRun"` // only run the checks
}

// Growth is the response to a GrowRequest.
type Growth struct {
	Shards  uint32
	State   GrowthState
	Changes []GrowthChange // in the state GrowthChecked; in GrowthComplete, the agents that are not back
}

// GrowthState is the progress of a growth.
type GrowthState string

// The states of a growth.
const (
	GrowthChecked   GrowthState = "checked" // the dry run has passed, and nothing has changed
	GrowthCommitted GrowthState = "growing" // the nodes are restarting, or a shard has no leader yet
	GrowthComplete  GrowthState = "grown"
)

// GrowthChange is something that works differently with several shards.
type GrowthChange struct {
	Kind     string
	Message  string
	Services []string // empty if the change affects all services
}
