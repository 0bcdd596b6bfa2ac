package rest

// LockBody is one declared key.
type LockBody struct {
	Key  string `json:"key"`
	Mode string `json:"mode,omitzero"`
}

// ServiceLockBody is a key of a service.
type ServiceLockBody struct {
	Service string `json:"service"`
	Key     string `json:"key"`
	Mode    string `json:"mode,omitzero"`
}

// LockWait is the lock that a transaction waits for.
type LockWait struct {
	Key  string   `json:"key"`
	Mode string   `json:"mode"`
	For  []string `json:"for"`
}

// LockList is one page of locks.
type LockList struct {
	Locks         []LockInfo `json:"locks"`
	NextPageToken string     `json:"next_page_token,omitzero"`
}

// LockInfo is a key that is held or waited for.
type LockInfo struct {
	Service string      `json:"service"`
	Key     string      `json:"key,omitzero"`
	Shard   uint32      `json:"shard"`
	Holders []LockOwner `json:"holders"`
	Waiters []LockOwner `json:"waiters"`
}

// LockOwner is a transaction that holds or waits for a key.
type LockOwner struct {
	Transaction string `json:"transaction"`
	Mode        string `json:"mode"`
	Age         Time   `json:"age,omitzero"`
	Since       Time   `json:"since,omitzero"`
}

// DeadlockList lists the most recent deadlocks.
type DeadlockList struct {
	Deadlocks []Deadlock `json:"deadlocks"`
}

// Deadlock is a wait-for cycle that was broken.
type Deadlock struct {
	At        Time           `json:"at"`
	Shard     uint32         `json:"shard"`
	Victim    string         `json:"victim"`
	Restarted bool           `json:"restarted"`
	Cycle     []DeadlockWait `json:"cycle"`
}

// DeadlockWait is one edge of a cycle.
type DeadlockWait struct {
	Transaction string `json:"transaction"`
	Service     string `json:"service"`
	Key         string `json:"key,omitzero"`
	Mode        string `json:"mode"`
	WaitsFor    string `json:"waits_for"`
}
