package wire

import "time"

// DroppedFieldsWindow is how long a node reports a message that has lost fields.
const DroppedFieldsWindow = time.Hour

// DroppedFields describes a message that was delivered, although its handler does not know all its fields.
type DroppedFields struct {
	Service string    `json:"Service"`
	Action  string    `json:"Action"`
	Fields  string    `json:"Fields"` // the first few, as the service has named them
	At      time.Time `json:"At"`
}
