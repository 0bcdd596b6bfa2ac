package rest

// ListJointBranchesBody is the body of POST /v1/joint-branches:list.
type ListJointBranchesBody struct {
	Database string `json:"database"`
}

// JointListing is its response.
type JointListing struct {
	Service      string   `json:"service"`
	Complete     bool     `json:"complete,omitzero"`
	Transactions []string `json:"transactions,omitempty"`
	Error        string   `json:"error,omitzero"`
}
