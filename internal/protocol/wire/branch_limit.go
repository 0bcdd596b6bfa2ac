package wire

import "time"

const (
	// minStall is how long a service must open no branch while transactions wait for one. A busy service keeps opening branches.
	minStall = 5 * time.Second
	// minGaveUp is how many transactions must give up within RecentWindow. Fewer are noise.
	minGaveUp = 10
)

// BranchLimit describes how a service's limit on open branches affects interactive transactions.
type BranchLimit struct {
	// FirstRejected and LastRejected span the current series of executes that the limit has rejected. They are zero if no
	// transaction waits for a branch.
	FirstRejected time.Time `json:"FirstRejected,omitzero"`
	LastRejected  time.Time `json:"LastRejected,omitzero"`
	// Opened is when a branch last opened.
	Opened time.Time `json:"Opened,omitzero"`
	// GaveUp is a lower bound of the transactions that timed out or were rolled back within RecentWindow, while they waited
	// for a branch. It reveals the stalls that short timeouts keep ending.
	GaveUp int `json:"GaveUp,omitzero"`
}

// StalledSince returns since when transactions have waited without any branch opening. It is zero unless that has lasted a while.
func (l *BranchLimit) StalledSince() time.Time {
	if since := latest(l.FirstRejected, l.Opened); !l.FirstRejected.IsZero() && l.LastRejected.Sub(since) >= minStall {
		return since
	}
	return time.Time{}
}

// ManyGaveUp reports whether the limit keeps making transactions fail.
func (l *BranchLimit) ManyGaveUp() bool { return l.GaveUp >= minGaveUp }

// Stalls reports whether the limit does more than delay transactions.
func (l *BranchLimit) Stalls() bool { return l.ManyGaveUp() || !l.StalledSince().IsZero() }

// add merges a shard's view.
func (l *BranchLimit) add(part *BranchLimit) {
	if first := part.FirstRejected; !first.IsZero() && (l.FirstRejected.IsZero() || first.Before(l.FirstRejected)) {
		l.FirstRejected = first
	}
	l.LastRejected = latest(l.LastRejected, part.LastRejected)
	l.Opened = latest(l.Opened, part.Opened)
	l.GaveUp += part.GaveUp
}
