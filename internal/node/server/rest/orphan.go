package rest

// CheckOrphanBody is the body of POST /v1/transactions/{id}/check.
type CheckOrphanBody struct {
	DecidedBy string `json:"decided_by,omitzero"`
}

// OrphanCheck is its response.
type OrphanCheck struct {
	Ruling      string `json:"ruling"`
	Explanation string `json:"explanation,omitzero"`
}
