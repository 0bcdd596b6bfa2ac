package joint

import (
	"fmt"
	"slices"
)

// Result is the outcome of a search.
type Result struct {
	States int
	// Traces has a shortest sequence of events for each kind of fault. A search stops at the first Split, and then
	// reports nothing else.
	Traces map[Fault][]string
}

// visit is a state, with the move that first led to it.
type visit struct {
	move
	from int
	// recoversFrom lists the visits from which one event of recovery leads here.
	recoversFrom []int
}

// Search visits every state of a variant, breadth first.
func Search(v Variant) Result {
	visits, index := []visit{{move: move{to: initial}}}, map[state]int{initial: 0}
	traces := map[Fault][]string{}
	next := moves{variant: v}
	for at := 0; at < len(visits); at++ {
		s := visits[at].to
		if fault := s.fault(); fault == Split {
			return Result{len(visits), map[Fault][]string{Split: trace(visits, at)}}
		} else if fault != "" && traces[fault] == nil {
			traces[fault] = trace(visits, at)
		}
		next.list = next.list[:0]
		next.application(s)
		next.servers(s)
		next.cleanUp(s)
		firstOfRecovery := len(next.list)
		next.recovery(s)
		for i, m := range next.list {
			to, seen := index[m.to]
			if !seen {
				to = len(visits)
				index[m.to], visits = to, append(visits, visit{move: m, from: at})
			}
			if i >= firstOfRecovery {
				visits[to].recoversFrom = append(visits[to].recoversFrom, at)
			}
		}
	}
	if at, found := firstStuck(visits); found {
		traces[Stuck] = trace(visits, at)
	}
	return Result{len(visits), traces}
}

// firstStuck finds a state without the application, from which recovery alone cannot end every prepared branch. It walks
// backwards from the states in which nothing is prepared.
func firstStuck(visits []visit) (at int, found bool) {
	recoverable := make([]bool, len(visits))
	var pending []int
	for i := range visits {
		if !slices.Contains(visits[i].to.work[:], prepared) {
			recoverable[i], pending = true, append(pending, i)
		}
	}
	for ; len(pending) > 0; pending = pending[1:] {
		for _, from := range visits[pending[0]].recoversFrom {
			if !recoverable[from] {
				recoverable[from], pending = true, append(pending, from)
			}
		}
	}
	for i := range visits {
		if !recoverable[i] && visits[i].to.next == gone {
			return i, true
		}
	}
	return 0, false
}

func trace(visits []visit, at int) (events []string) {
	for ; at != 0; at = visits[at].from {
		if v := &visits[at]; v.branch == noBranch {
			events = append(events, v.event)
		} else {
			events = append(events, fmt.Sprintf("branch %d: %s", v.branch+1, v.event))
		}
	}
	slices.Reverse(events)
	return events
}
