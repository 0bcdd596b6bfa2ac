package rest

// Instance is one of the processes that serve a service.
type Instance struct {
	Name       string         `json:"name"`
	Address    string         `json:"address"`
	UpdatedAt  Time           `json:"updated_at,omitzero"`
	RenewedAt  Time           `json:"renewed_at,omitzero"`
	Operations []string       `json:"operations,omitempty"`
	Outdated   bool           `json:"outdated,omitzero"`
	Health     InstanceHealth `json:"health"`
	Zone       string         `json:"zone,omitzero"`

	StatementsDigest string `json:"statements_digest,omitzero"`
	FileError        string `json:"file_error,omitzero"`
}

// InstanceHealth describes how an instance has been responding.
type InstanceHealth struct {
	FailingSince Time   `json:"failing_since,omitzero"`
	LastError    string `json:"last_error,omitzero"`
}
