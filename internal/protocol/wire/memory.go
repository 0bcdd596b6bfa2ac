package wire

// Memory describes a node's memory. Sizes are in bytes.
type Memory struct {
	Limit  int64     `json:"Limit"`  // for the whole process
	Budget int64     `json:"Budget"` // the part of Limit that transactions may use; 0 means that there is no limit
	Use    MemoryUse `json:"Use"`
}

// MemoryUse estimates the bytes that transactions need.
type MemoryUse struct {
	Open     int64 `json:"Open"`     // open transactions, their locks, and unresolved hazards
	Outbox   int64 `json:"Outbox"`   // undelivered messages
	Retained int64 `json:"Retained"` // outcomes that have not moved to the history
}
