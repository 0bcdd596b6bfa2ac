package console

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxCounted bounds the cost of a tab's count, which is the length of its list.
const maxCounted = 99

// openStates are the states of open transactions, in the order in which a transaction passes through them.
var openStates = []wire.ListState{wire.ListActive, wire.ListPreparing, wire.ListInDoubt}

// tally is the number of transactions in a list, or a lower bound if more is set.
type tally struct {
	n    int
	more bool
}

func (t tally) String() string {
	if t.more {
		return number(t.n) + "+"
	}
	return number(t.n)
}

// countStates counts the transactions that match q's filters, for each state that has unfinished work. Ended
// transactions are not counted, since their number only reflects the retention. If a list cannot be read, it
// returns nil, and the page is shown without counts.
func (v *pageRequest) countStates(ctx context.Context, q wire.ListQuery) map[wire.ListState]tally {
	counts := map[wire.ListState]tally{}
	q = wire.ListQuery{Service: q.Service, Reason: q.Reason, OlderThan: q.OlderThan, PageSize: maxCounted}
	for _, q.State = range slices.Concat(openStates, []wire.ListState{wire.ListHazard, wire.ListStuck, wire.ListOutbox, wire.ListFailing}) {
		if !mayHave(v.snapshot, q.State) {
			counts[q.State] = tally{}
			continue
		}
		page, err := v.api.Transactions(ctx, q)
		if err != nil {
			return nil
		}
		counts[q.State] = tally{len(page.Transactions), page.NextPageToken != ""}
	}

	var open tally
	for _, state := range openStates {
		open = tally{open.n + counts[state].n, open.more || counts[state].more}
	}
	counts[listOpen] = open
	if q.Service == "" && q.Reason == "" && q.OlderThan == 0 {
		useTotals(v.snapshot, counts)
	}
	return counts
}

// mayHave reports false if the snapshot shows that a state's list is empty. That saves searching a large outbox
// for failures that do not exist.
func mayHave(s *findings.Snapshot, state wire.ListState) bool {
	if state != wire.ListStuck && state != wire.ListFailing || slices.Contains(s.Missing, "services") {
		return true
	}
	for i := range s.Services {
		if h := &s.Services[i].Health; state == wire.ListStuck && h.Stuck > 0 || state == wire.ListFailing && h.FailingMessages > 0 {
			return true
		}
	}
	return false
}

// useTotals replaces lower bounds with the exact numbers that the shards' leaders report.
func useTotals(s *findings.Snapshot, counts map[wire.ListState]tally) {
	if slices.Contains(s.Missing, "vitals") {
		return
	}
	totals := map[wire.ListState]int{}
	for i := range s.Vitals {
		for _, replica := range s.Vitals[i].Shards {
			if replica.Leading {
				totals[listOpen] += replica.Open
				totals[wire.ListHazard] += replica.Hazards
			}
		}
	}
	for state, n := range totals {
		if c := counts[state]; c.more && n > c.n {
			counts[state] = tally{n: n}
		}
	}
}
