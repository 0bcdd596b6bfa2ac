package wire

import (
	"slices"
	"time"
)

// LockMode is the mode of a declared key.
type LockMode uint8

// The lock modes of the API.
const (
	Exclusive LockMode = iota // the default
	Shared
	Update // read now, write later: excludes other updates, and becomes exclusive later
	// Commute is compatible only with itself on the same key. Only the declaration of an operation may name it.
	Commute
)

var lockModeNames = map[LockMode]string{Exclusive: "exclusive", Shared: "shared", Update: "update", Commute: "commute"}

// Name returns the mode's name in the API, or "" if it is unknown.
func (m LockMode) Name() string { return lockModeNames[m] }

// WholeService is the key that stands for a service itself.
const WholeService = "/"

// DeclaredLock is a key an operation uses, relative to its service.
type DeclaredLock struct {
	Key  string   `json:"Key"`
	Mode LockMode `json:"Mode"`
}

// Commutes reports whether one of the locks has the mode Commute.
func Commutes(locks []DeclaredLock) bool {
	return slices.ContainsFunc(locks, func(l DeclaredLock) bool { return l.Mode == Commute })
}

// ServiceLock is a key of a service.
type ServiceLock struct {
	Service string `json:"Service"`
	DeclaredLock
}

// LockWait is a transaction's outstanding lock request.
type LockWait struct {
	Key  string   `json:"Key"`
	Mode string   `json:"Mode"` // IS, IX, S, SIX, U, UIX, X or C
	For  []string `json:"For"`  // ids of at most 8 blocking transactions
}

// LockQuery selects locks.
type LockQuery struct {
	Service string `json:"Service"` // empty means all
	// Key selects a key of the service, its descendants, and those of its ancestors that are locked with
	// more than an intention. It may be WholeService. Empty means all keys.
	Key       string `json:"Key"`
	Waited    bool   `json:"Waited"`   // only locks that have waiters
	PageSize  int    `json:"PageSize"` // 1..1000; 0 means 100
	PageToken string `json:"PageToken"`
}

// Lock is one node of the lock tree that is held or waited for.
type Lock struct {
	Service string       `json:"Service"`
	Key     string       `json:"Key"` // empty for the whole service
	Shard   uint32       `json:"Shard"`
	Holders []LockHolder `json:"Holders"`
	Waiters []LockHolder `json:"Waiters"` // in the order in which they are served
}

// LockHolder is a transaction that holds or waits for a lock.
type LockHolder struct {
	Transaction string    `json:"Transaction"`
	Mode        string    `json:"Mode"`  // as in LockWait
	Age         time.Time `json:"Age"`   // of the transaction
	Since       time.Time `json:"Since"` // when it acquired the lock or began to wait; zero if unknown
}

// LockPage is one page of locks, sorted by service and key.
type LockPage struct {
	Locks         []Lock
	NextPageToken string
}

// Deadlock is a wait-for cycle that was broken.
type Deadlock struct {
	At        time.Time   `json:"At"`
	Shard     uint32      `json:"Shard"`
	Victim    string      `json:"Victim"`
	Restarted bool        `json:"Restarted"` // the victim released its locks and queued again, rather than aborting
	Cycle     []CycleWait `json:"Cycle"`
}

// CycleWait is one edge of a cycle.
type CycleWait struct {
	Transaction string `json:"Transaction"`
	Service     string `json:"Service"`
	Key         string `json:"Key"`
	Mode        string `json:"Mode"`
	WaitsFor    string `json:"WaitsFor"`
}
