package refusal

// Detail is what a refusal tells programs, besides its text for people. The structs between a service and a client embed
// it and pass it on whole, so only the code that encodes it, or shows it in a public API, names its fields.
type Detail struct {
	Code     string   `json:"Code,omitzero"`     // the service's own code; may be empty
	Position Position `json:"Position,omitzero"` // of the refused operation, if it is known
}
