package rest

// AuditList is one page of the audit trail.
type AuditList struct {
	Entries       []AuditEntry `json:"entries"`
	NextPageToken string       `json:"next_page_token,omitzero"`
}

// AuditEntry records one operator action.
type AuditEntry struct {
	At      Time   `json:"at"`
	Action  string `json:"action"`
	Subject string `json:"subject,omitzero"`
	Detail  string `json:"detail,omitzero"`
	By      string `json:"by,omitzero"`
	Reason  string `json:"reason,omitzero"`

	Count   uint32        `json:"count,omitzero"`
	Changes []AuditChange `json:"changes,omitempty"`
}

// AuditChange is one of the changes of a bulk action.
type AuditChange struct {
	Subject string `json:"subject"`
	Detail  string `json:"detail,omitzero"`
}
