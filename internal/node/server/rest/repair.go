package rest

// RepairBody is the body of POST /v1/transactions/{id}/branches/{branch}:repair.
type RepairBody struct {
	Discard   bool   `json:"discard,omitzero"`
	Reason    string `json:"reason,omitzero"`
	AuditOnly bool   `json:"audit_only,omitzero"`
}

// Repaired is its response.
type Repaired struct {
	Transaction *Transaction `json:"transaction"` // before the repair
	Result      string       `json:"result"`
	Error       string       `json:"error,omitzero"`
}
