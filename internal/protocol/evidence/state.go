package evidence

// State is what a database holds of one branch, or of one local commit. The values are part of the API.
type State string

// The states of a record that exists.
const (
	Committed  State = "committed"
	Prepared   State = "prepared" // or reserved
	RolledBack State = "rolled_back"
)

// The states of a record that does not exist. Records are cleaned up routinely, so only Absent proves that the work is missing.
const (
	Absent       State = "absent"       // the id is at or above the watermark
	CleanedUp    State = "cleaned_up"   // the id is below the watermark, so the branch had ended as decided
	Lost         State = "lost"         // an earlier comparison found it absent, but the watermark has since passed the id
	Resolved     State = "resolved"     // an operator has resolved its loss, and may have repeated the work by hand
	Unverifiable State = "unverifiable" // the service reports no outcomes, or no watermark that proves how the branch ended
)

// NoResponse is the state of every record of a database that cannot be read.
const NoResponse State = "no_response"
