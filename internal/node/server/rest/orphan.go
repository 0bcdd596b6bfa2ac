package rest

// CheckOrphanBody is the body of POST /v1/transactions/{id}/check.
type CheckOrphanBody struct {
	DecidedBy string `json:"decided_by,omitzero"`
	Identity  string `json:"identity,omitzero"`
	Probe     bool   `json:"probe,omitzero"`
	XA        bool   `json:"xa,omitzero"`

	DeciderDigest  string `json:"decider_digest,omitzero"`
	DeciderCluster string `json:"decider_cluster,omitzero"`
}

// OrphanCheck is its response.
type OrphanCheck struct {
	Ruling      string `json:"ruling"`
	Explanation string `json:"explanation,omitzero"`
	Cause       string `json:"cause,omitzero"`
}
