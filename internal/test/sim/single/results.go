package single

import (
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

const (
	resultLimit = 200 // bytes; any transaction's small results fit together
	// resultsPending accompanies the yes of a participant that cannot read the results of a prepared branch.
	resultsPending = "results pending"
)

// The situations of results.
var (
	ResultsTold       = situations.New("results of a commit reported")
	ResultsInherited  = situations.New("results reported by a leader that has not seen the vote")
	ResultsAskedAgain = situations.New("pending results fetched after the commit")
	ResultsTooLarge   = situations.New("results omitted: too large")
	ResultsNotYet     = situations.New("results omitted: still pending")
	ResultsLost       = situations.New("results omitted: the repeated prepare failed, or an operator settled")
)

// resultOf returns a branch's result: none, a small one, or one above the limit.
func resultOf(id txnid.ID, service string) string {
	switch (int(id[15]) + int(service[1])) % 8 {
	case 0, 1:
		return ""
	case 2:
		return `"` + strings.Repeat("x", resultLimit) + `"`
	}
	return fmt.Sprintf(`"%s/%x"`, service, id[12:])
}

// toldResults checks that every response about a commit has the same results: those of the participants. It may say
// that they are missing only for a stated cause.
func (a *auditor) toldResults(v *shard.View, r *record) {
	committed := v.Txn.Status == txn.Committing || v.Txn.Status == txn.Committed
	for i := range v.Branches {
		b, shown := &r.branches[i], &v.Branches[i]
		want, got := resultOf(r.id, b.service), ""
		for _, value := range shown.Results {
			got += string(value)
		}
		switch {
		case got != "" && got != want, committed && !shown.LacksResults && got != want:
			a.w.Fail("%s has the results %q at %s, want %q", short(r.id), got, b.service, want)
		case !committed:
		case !shown.LacksResults:
			a.w.Hit(ResultsTold)
			if got != "" && b.votedIn != a.h.life {
				a.w.Hit(ResultsInherited)
			}
		case len(want) > resultLimit:
			a.w.Hit(ResultsTooLarge)
		case b.pending && !v.Txn.Status.Ended():
			a.w.Hit(ResultsNotYet)
		case b.settled || b.hazard || b.askFailed:
			a.w.Hit(ResultsLost)
		default:
			a.w.Fail("%s lacks its results at %s", short(r.id), b.service)
		}
	}
}

// noteResults records what a response that reaches the leader means for the branch's results.
func (a *auditor) noteResults(o *outgoing, k shard.ResponseKind, why string) {
	b := &a.rec(o.call.ID).branches[o.call.Branch]
	switch {
	case o.asksAgain && why == resultsPending: // the participant has lost its commit, and has prepared the branch again
		b.askFailed = true
	case why == resultsPending, o.call.Phase == shard.PhaseRollback && k == shard.ReportsCommitted:
		b.pending = true
	case o.asksAgain && k == shard.VoteYes:
		a.w.Hit(ResultsAskedAgain)
	case o.asksAgain:
		b.askFailed = true
	}
	if k == shard.VoteYes || k == shard.VoteReadOnly {
		b.votedIn = o.life
	}
}
