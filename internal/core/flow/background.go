package flow

import (
	"cmp"
	"math/bits"
	"slices"
)

// This file decides which calls with the priority ForNew are background work. That depends on what else waits: a saga
// with a timeout of 30 s is background work only beside one with 10 s or less. Four turns in five are offered to
// background work last, and the fifth is offered to it first.

const (
	// One turn in backgroundEvery is offered to background work first. See TestUsersDoNotStarveAnImport.
	backgroundEvery = 5
	// A Group's timeout is rounded down to groupBits leading bits, or by up to 3%. That bounds the size of a LoanRequest.
	groupBits = 6
	// An overloaded queue never empties, so its timeout counts as at least minFloodingMs. It then goes ahead of jobs with
	// a timeout of a minute or more, but not of more patient users. See TestUsersAreNoBackgroundWorkBesideAnImpatientFlood.
	minFloodingMs = 20_000
)

// Kind says when a call is background work. Its numbers are sent between nodes.
type Kind uint8

// The kinds.
const (
	Neutral    Kind = iota // never
	Timed                  // while a Timed call with a much shorter timeout waits
	Flooding               // like Timed; the call's queue is overloaded
	Validation             // like Timed
	Delivery               // while a validation waits; this is the first attempt of a message
	Deferrable             // always; this is the retry of a message, or a tombstone
)

// Group counts the waiting calls of one kind that have about the same timeout.
type Group struct {
	Kind      Kind  `json:"kind"`
	TimeoutMs int64 `json:"timeout_ms,omitzero"` // only for Timed, Flooding and Validation
	Calls     int   `json:"calls"`
}

func timedGroup(kind Kind, timeoutMs int64) Group {
	return Group{Kind: kind, TimeoutMs: roundTimeout(timeoutMs)}
}

func roundTimeout(ms int64) int64 {
	dropped := max(bits.Len64(uint64(ms))-groupBits, 0)
	return ms >> dropped << dropped
}

// group returns the call's group, without a count.
func (c *Call) group() Group {
	switch {
	case c.Priority != ForNew, c.Class == Continuing: // a user may be waiting for the transaction's keys
		return Group{}
	case c.Class == Tombstone, c.Delivers && c.Failures > 0:
		return Group{Kind: Deferrable}
	case c.Delivers:
		return Group{Kind: Delivery}
	case c.Validates:
		return timedGroup(Validation, c.TimeoutUs/1000)
	case c.TimeoutUs > 0 && c.Overloaded:
		return timedGroup(Flooding, c.TimeoutUs/1000)
	case c.TimeoutUs > 0:
		return timedGroup(Timed, c.TimeoutUs/1000)
	}
	return Group{}
}

// compare puts the more urgent group first. The kinds that have timeouts are ordered together, by those.
func (g Group) compare(o Group) int {
	return cmp.Or(
		cmp.Compare(max(g.Kind, Validation), max(o.Kind, Validation)), cmp.Compare(g.TimeoutMs, o.TimeoutMs), cmp.Compare(g.Kind, o.Kind))
}

// addToGroup changes the count of g in a sorted list, which it modifies.
func addToGroup(groups []Group, g Group, calls int) []Group {
	at, found := slices.BinarySearchFunc(groups, g, Group.compare)
	if !found {
		g.Calls = 0
		groups = slices.Insert(groups, at, g)
	}
	groups[at].Calls += calls
	if groups[at].Calls == 0 {
		return slices.Delete(groups, at, at+1)
	}
	return groups
}

// Cutoff separates background work from the other calls. It describes the most urgent calls that wait.
type Cutoff struct {
	ShortestMs int64 `json:"shortest_ms,omitzero"` // the shortest timeout; 0 if no call has one
	Validating bool  `json:"validating,omitzero"`  // a validation waits
}

// cutoff returns the cutoff that the group's calls set. A validation is optional, so its timeout sets none.
func (g Group) cutoff() Cutoff {
	if g.Kind == Validation {
		return Cutoff{Validating: true}
	}
	if g.Kind == Flooding {
		return Cutoff{ShortestMs: max(g.TimeoutMs, roundTimeout(minFloodingMs))}
	}
	return Cutoff{ShortestMs: g.TimeoutMs}
}

func (c Cutoff) merge(o Cutoff) Cutoff {
	if c.ShortestMs == 0 || o.ShortestMs != 0 && o.ShortestMs < c.ShortestMs {
		c.ShortestMs = o.ShortestMs
	}
	c.Validating = c.Validating || o.Validating
	return c
}

func (c Cutoff) isBackground(g Group) bool {
	muchLonger := c.ShortestMs > 0 && g.TimeoutMs >= roundTimeout(muchShorter*c.ShortestMs)
	return muchLonger || g.Kind == Deferrable || g.Kind == Delivery && c.Validating
}

// Offer selects the calls that may take a turn: those with a better priority, and among those with the priority ForNew,
// either the background work or the rest. The zero value selects the calls that need no turn.
type Offer struct {
	Priority   Priority
	Background bool
	cutoff     Cutoff
}

func (o Offer) includes(c *Call) bool {
	return c.Priority <= o.Priority && (c.Priority != ForNew || o.cutoff.isBackground(c.group()) == o.Background)
}

// Rotation remembers which of several queues gets the next turn. Background work has a position of its own. Otherwise
// the queue after the users' queue would get every fifth turn, and the other background work would starve.
type Rotation struct{ ordinary, background int }

// For returns the position that applies to an offer.
func (r *Rotation) For(o Offer) *int {
	if o.Background {
		return &r.background
	}
	return &r.ordinary
}
