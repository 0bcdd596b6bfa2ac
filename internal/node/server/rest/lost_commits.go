package rest

// LostCommits is the response to GET /v1/services/{name}/lost-commits, :verify and :resolve.
type LostCommits struct {
	Service       string        `json:"service"`
	Count         uint32        `json:"count"`
	More          bool          `json:"more,omitzero"`
	Transactions  []Transaction `json:"transactions"`
	NextPageToken string        `json:"next_page_token,omitzero"`

	Running    bool     `json:"running,omitzero"`
	ComparedAt Time     `json:"compared_at,omitzero"`
	Compared   uint32   `json:"compared,omitzero"`
	Prepared   uint32   `json:"prepared,omitzero"`
	Unverified []string `json:"unverified,omitempty"`
	Error      string   `json:"error,omitzero"`
}

// ResolveLostCommitsBody is the body of POST /v1/services/{name}:resolve.
type ResolveLostCommitsBody struct {
	Count  uint32 `json:"count"`
	Reason string `json:"reason"`
}
