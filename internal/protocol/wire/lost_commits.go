package wire

import "time"

// LostCommitsQuery requests a page of a service's lost commits.
type LostCommitsQuery struct {
	Service   string `json:"Service"`
	PageToken string `json:"PageToken,omitzero"`
}

// LostCommits lists the committed transactions whose branch is missing from a service's database.
type LostCommits struct {
	Service       string        `json:"Service"`
	Count         int           `json:"Count"`         // on all pages
	More          bool          `json:"More,omitzero"` // further ones are listed once these are resolved
	Transactions  []Transaction `json:"Transactions"`
	NextPageToken string        `json:"NextPageToken,omitzero"`
	Comparison    Comparison    `json:"Comparison"`
}

// Comparison describes the latest comparison of a service by the current leader of shard 0.
type Comparison struct {
	Running    bool      `json:"Running,omitzero"` // a requested comparison has not ended
	At         time.Time `json:"At,omitzero"`      // when it ended; zero if there has been none
	Compared   int       `json:"Compared,omitzero"`
	Prepared   int       `json:"Prepared,omitzero"`   // of those, the branches that are prepared again
	Unverified []string  `json:"Unverified,omitzero"` // sentences that say what could not be compared
	Error      string    `json:"Error,omitzero"`
}

// LostCommitsResolution is how an operator closes a service's lost commits.
type LostCommitsResolution struct {
	Service string `json:"Service"`
	Count   uint32 `json:"Count"` // as the operator has seen it
	Reason  string `json:"Reason"`
}

// DatabaseProblem describes a service that has lost commits, or whose instances use different servers.
type DatabaseProblem struct {
	Service   string    `json:"Service"`
	Lost      int       `json:"Lost,omitzero"`
	Aborted   int       `json:"Aborted,omitzero"` // those of Lost that aborted despite their local commit
	Unknown   int       `json:"Unknown,omitzero"` // those of Aborted that the coordinator's backup lacks instead
	Partial   bool      `json:"Partial,omitzero"` // more may be lost
	LostSince time.Time `json:"LostSince,omitzero"`

	Servers    [][]string `json:"Servers,omitzero"` // the instances on each server; empty unless there are several
	SplitSince time.Time  `json:"SplitSince,omitzero"`

	// JointWarning names the time in which the database may have lost joint commits. It is set after a change of server.
	JointWarning string    `json:"JointWarning,omitzero"`
	ChangedAt    time.Time `json:"ChangedAt,omitzero"`
}
