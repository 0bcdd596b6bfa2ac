package flow

import "slices"

// Priority orders the calls that wait for the turns of a declared rate. The lowest value goes first.
type Priority uint8

// The priorities.
const (
	Exempt   Priority = iota // the call never waits for a turn
	ForUndo                  // the first attempt of an undo
	ForBegun                 // a further call of a transaction that has called the service, or a retry after a 429
	ForNew                   // new work, messages and all other retries
)

// WaitingCalls counts the calls that wait for a turn, by priority.
type WaitingCalls struct {
	Undos int `json:"undos"`
	Begun int `json:"begun"`
	New   int `json:"new"`
	// Groups divides the calls in New, most urgent first. The remaining calls are Neutral, as are all calls of a node
	// that runs version 0.11.
	Groups []Group `json:"groups,omitempty"`
}

func (w *WaitingCalls) of(c Priority) *int {
	return [...]*int{ForUndo: &w.Undos, ForBegun: &w.Begun, ForNew: &w.New}[c]
}

func (w WaitingCalls) total() int { return w.Undos + w.Begun + w.New }

// count adds n times a call that needs a turn.
func (w *WaitingCalls) count(c *Call, n int) {
	*w.of(c.Priority) += n
	if g := c.group(); g.Kind != Neutral {
		w.Groups = addToGroup(w.Groups, g, n)
	}
}

// Plus returns the sum of two counts. The sum shares no memory with them.
func (w WaitingCalls) Plus(o WaitingCalls) WaitingCalls {
	sum := WaitingCalls{w.Undos + o.Undos, w.Begun + o.Begun, w.New + o.New, slices.Clone(w.Groups)}
	for _, g := range o.Groups {
		sum.Groups = addToGroup(sum.Groups, g, g.Calls)
	}
	return sum
}

func (w WaitingCalls) cutoff() (c Cutoff) {
	for _, g := range w.Groups {
		c = c.merge(g.cutoff())
	}
	return c
}

func (w WaitingCalls) has(k Kind) bool {
	return slices.ContainsFunc(w.Groups, func(g Group) bool { return g.Kind == k })
}

// background counts the calls that are background work.
func (w WaitingCalls) background(c Cutoff) (calls int) {
	for _, g := range w.Groups {
		if c.isBackground(g) {
			calls += g.Calls
		}
	}
	return calls
}

// first returns the priority of the call that goes first. It is ForNew if no call waits.
func (w WaitingCalls) first() Priority {
	switch {
	case w.Undos > 0:
		return ForUndo
	case w.Begun > 0:
		return ForBegun
	}
	return ForNew
}

// after returns the calls that still wait after that many turns. Up to forBackground of the turns go to the least urgent
// calls, and the others to the most urgent.
func (w WaitingCalls) after(turns, forBackground int) WaitingCalls {
	before := w.New
	for c := ForUndo; c <= ForNew; c++ {
		served := min(*w.of(c), turns)
		*w.of(c) -= served
		turns -= served
	}
	skip, keep := min(forBackground, before-w.New), w.New
	w.Groups = slices.Clone(w.Groups)
	for i, g := range slices.Backward(w.Groups) {
		skipped := min(g.Calls, skip)
		skip -= skipped
		w.Groups[i].Calls = min(g.Calls-skipped, keep)
		keep -= w.Groups[i].Calls
	}
	w.Groups = slices.DeleteFunc(w.Groups, func(g Group) bool { return g.Calls == 0 })
	return w
}
