package rest

// RecoveryList is the response to GET /v1/recovery.
type RecoveryList struct {
	Entries       []RecoveryEntry `json:"entries"`
	NextPageToken string          `json:"next_page_token,omitzero"`
	Notes         []string        `json:"notes,omitempty"`
}

// RecoveryEntry is one transaction of that list, and the response to POST /v1/transactions/{id}/finish.
type RecoveryEntry struct {
	Transaction *Transaction     `json:"transaction"`
	Records     []DatabaseRecord `json:"records,omitempty"`
	Action      string           `json:"action"`
	Advice      string           `json:"advice"`
	Commands    []string         `json:"commands,omitempty"`
	Unresolved  bool             `json:"unresolved,omitzero"`
	Unfinished  bool             `json:"unfinished,omitzero"`
}

// DatabaseRecord is what one service's database holds of a transaction.
type DatabaseRecord struct {
	Service string `json:"service"`
	Branch  uint32 `json:"branch,omitzero"`
	State   string `json:"state"`
	Listed  bool   `json:"listed,omitzero"`
}

// FinishOrphansBody is the body of POST /v1/transactions/{id}/finish.
type FinishOrphansBody struct {
	Outcome string   `json:"outcome"`
	Kept    []string `json:"kept,omitempty"`
	Reason  string   `json:"reason"`
}
