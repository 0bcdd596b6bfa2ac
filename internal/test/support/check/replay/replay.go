// Package replay re-executes the committed transactions in the order of their decisions and checks that
// this reproduces both their reads and the final state.
//
//	coordinator's record -> order  \
//	clients' responses   -> reads   > replayed serially from an empty state
//	participants' data   -> final  /
//
// It finds errors that package check misses: it needs no cycle to detect a wrong order, and it inspects
// the participants' final data. In return it needs an extra input, the coordinator's record of decisions.
//
// A coordinator holds a transaction's locks until its decision is durable. Of two conflicting
// transactions, the one decided first is therefore serialized first, whichever shards they belong to.
// Decisions of equal rank are unordered; where their order matters, it is inferred from the lists.
package replay

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/test/support/check"
)

// Decision is the decision to commit a transaction.
type Decision struct {
	ID   string
	Rank uint64 // lower ranks were decided earlier; the order within a rank is unknown
}

// maxProblems limits how many problems one run reports.
const maxProblems = 20

// Run replays the committed transactions and returns up to 20 discrepancies, or none if the replay
// matches. told holds the transactions as their clients observed them, identified by ID. A committed
// transaction whose client did not learn the outcome is replayed, but its reads are not checked. final
// holds the participants' final lists, by key.
func Run(decisions []Decision, told []check.Txn, final map[string][]int64) []string {
	r := &run{final: final, lists: map[string][]int64{}, known: make(map[string]*check.Txn, len(told)), replayed: map[string]bool{}}
	for i := range told {
		r.known[told[i].ID] = &told[i]
	}
	order := slices.Clone(decisions)
	slices.SortStableFunc(order, func(a, b Decision) int { return cmp.Compare(a.Rank, b.Rank) })
	for len(order) > 0 && r.wrong == nil {
		n := 1
		for n < len(order) && order[n].Rank == order[0].Rank {
			n++
		}
		r.together(order[:n])
		order = order[n:]
	}
	if r.wrong != nil {
		return r.wrong // further checks on a wrong state would be meaningless
	}
	for i := range told {
		if t := &told[i]; t.Status == check.Committed && !r.replayed[t.ID] {
			r.problem("%s was reported as committed, but has no commit decision", t.ID)
		}
	}
	r.ends()
	return r.wrong
}

type run struct {
	final    map[string][]int64
	lists    map[string][]int64
	known    map[string]*check.Txn
	replayed map[string]bool
	begun    int // latest invocation among the transactions replayed so far
	wrong    []string
}

func (r *run) problem(format string, args ...any) {
	if len(r.wrong) < maxProblems {
		r.wrong = append(r.wrong, fmt.Sprintf(format, args...))
	}
}

// work is a transaction that is waiting to be replayed among those of the same rank.
type work struct {
	*check.Txn
	needs   map[string]int // by key: the length that the list must have before it runs, if known
	appends map[string]bool
}

// together replays the decisions of one rank, in an order in which each transaction finds the list lengths
// that it needs.
func (r *run) together(decisions []Decision) {
	var waiting []*work
	for _, d := range decisions {
		t := r.known[d.ID]
		switch {
		case t == nil:
			r.problem("%s was committed without a request", d.ID)
		case r.replayed[d.ID]:
			r.problem("%s is committed twice", d.ID)
		case t.Status == check.Aborted:
			r.problem("%s was reported as aborted, but is committed", d.ID)
		case t.Status == check.Committed && t.Answered < r.begun:
			r.problem("%s completed before the start of a transaction that was decided earlier", d.ID)
		default:
			waiting = append(waiting, r.prepare(t))
		}
		r.replayed[d.ID] = true
	}
	for len(waiting) > 0 && r.wrong == nil {
		next := slices.IndexFunc(waiting, func(w *work) bool { return r.misfit(w) == "" && !blocks(w, waiting, r.lists) })
		if next < 0 {
			for _, w := range waiting {
				why := r.misfit(w)
				if why == "" {
					why = "others decided with it must come before it, and after it"
				}
				r.problem("%s, replayed when it was decided: %s", w.ID, why)
			}
			return
		}
		w := waiting[next]
		waiting = slices.Delete(waiting, next, next+1)
		for _, m := range w.Mops {
			if m.Append {
				r.lists[m.Key] = append(r.lists[m.Key], m.Value)
			}
		}
		r.begun = max(r.begun, w.Invoked)
	}
}

// prepare determines the length that each list must have just before the transaction runs. This follows
// from its reads and from the positions of its appends in the final lists.
func (r *run) prepare(t *check.Txn) *work {
	w := &work{Txn: t, needs: map[string]int{}, appends: map[string]bool{}}
	own := map[string]int{}
	for _, m := range t.Mops {
		_, known := w.needs[m.Key]
		switch {
		case m.Append:
			if at := slices.Index(r.final[m.Key], m.Value); at >= 0 && !known {
				w.needs[m.Key] = at - own[m.Key]
			}
			w.appends[m.Key] = true
			own[m.Key]++
		case t.Status == check.Committed && !known:
			w.needs[m.Key] = len(m.List) - own[m.Key]
		}
	}
	return w
}

// misfit returns why a transaction cannot be replayed next, or "" if it can.
func (r *run) misfit(w *work) string {
	now := map[string][]int64{}
	for _, m := range w.Mops {
		list, touched := now[m.Key]
		if !touched {
			list = slices.Clip(r.lists[m.Key])
		}
		if m.Append {
			list = append(list, m.Value)
			if end := r.final[m.Key]; len(list) > len(end) || end[len(list)-1] != m.Value {
				return fmt.Sprintf("it appends %d to %s as number %d, and in the end that holds %v", m.Value, m.Key, len(list), end)
			}
		} else if w.Status == check.Committed && !slices.Equal(m.List, list) {
			return fmt.Sprintf("it read %s as %v, where the replay has %v", m.Key, m.List, list)
		}
		now[m.Key] = list
	}
	return ""
}

// blocks reports whether a transaction would append to a list that another transaction of the same rank
// must see at its current length.
func blocks(w *work, waiting []*work, lists map[string][]int64) bool {
	for _, other := range waiting {
		if other == w {
			continue
		}
		for key, length := range other.needs { // order does not matter: any match blocks
			if w.appends[key] && length == len(lists[key]) {
				return true
			}
		}
	}
	return false
}

// ends compares the replayed lists with the participants' final lists.
func (r *run) ends() {
	var keys []string
	for key := range r.final {
		keys = append(keys, key)
	}
	for key := range r.lists {
		if _, ok := r.final[key]; !ok {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		if !slices.Equal(r.lists[key], r.final[key]) {
			r.problem("in the end %s holds %v, where the replay has %v", key, r.final[key], r.lists[key])
		}
	}
}
