package rest

// FindingList lists the cluster's problems, as one node sees them.
type FindingList struct {
	Status   string    `json:"status"`
	At       Time      `json:"at"`
	Node     string    `json:"node,omitzero"`
	Findings []Finding `json:"findings"`
	Missing  []string  `json:"missing,omitempty"`

	KeysKeptFor Duration `json:"keys_kept_for,omitzero"`
}

// Finding is one root cause with all its consequences.
type Finding struct {
	Kind        string     `json:"kind"`
	Severity    string     `json:"severity"`
	Subject     string     `json:"subject,omitzero"`
	Cause       string     `json:"cause"`
	Since       Time       `json:"since,omitzero"`
	LastError   string     `json:"said,omitzero"`
	Affected    []Affected `json:"affected,omitempty"`
	NotAffected string     `json:"not_affected,omitzero"`
	NextTry     Time       `json:"next_try,omitzero"`
	Outlook     string     `json:"outlook"`
	Remedies    []Remedy   `json:"ways"`
	Runbook     string     `json:"runbook"`
}

// Affected is a consequence of a finding.
type Affected struct {
	Count uint32 `json:"count,omitzero"`
	Text  string `json:"text"`
	List  string `json:"list,omitzero"`
}

// Remedy says what to do about a finding in one particular case.
type Remedy struct {
	Case    string `json:"case"`
	Advice  string `json:"advice"`
	Command string `json:"command,omitzero"`
	Action  string `json:"action,omitzero"`
	Target  string `json:"target,omitzero"`
}
