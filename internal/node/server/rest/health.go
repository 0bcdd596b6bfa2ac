package rest

// HealthResponse is the body of a successful response from /healthz or /readyz.
type HealthResponse struct {
	Status  string        `json:"status"`
	Message string        `json:"message"`
	Shards  []ShardHealth `json:"shards,omitempty"`
}

// ShardHealth is one shard's part of HealthResponse.
type ShardHealth struct {
	Shard   uint32 `json:"shard"`
	Leading bool   `json:"leading"`
	Leader  string `json:"leader,omitzero"`
	Term    uint64 `json:"term"`
	Applied uint64 `json:"applied"`
	Open    int    `json:"open"`
	Hazards int    `json:"hazards"`
	Held    bool   `json:"held,omitzero"`
}
