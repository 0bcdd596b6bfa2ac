//go:build integration

package plainsql

import (
	"fmt"
	"regexp"
	"slices"
)

var (
	onlyWrites    = regexp.MustCompile(`^(/\*.*\*/ )?(INSERT|UPDATE|DELETE) `)
	endsInComment = regexp.MustCompile(`;\s*(--|/\*)`)
	needsResults  = regexp.MustCompile(`(?i)returning|set_config`)
)

func arePlainWrites(statements []string) bool {
	return len(statements) > 0 && !slices.ContainsFunc(statements, func(s string) bool {
		return !onlyWrites.MatchString(s) || needsResults.MatchString(s)
	})
}

// pathAttempts is how often a case may run until it takes its path. An agent's first call takes another one, and so does the
// call that repeats the search for handlers, every ten seconds.
const pathAttempts = 5

// watchPath returns a check that the PostgreSQL agent has run the branches on the cheapest path that their statements allow.
// Otherwise a case could pass only because the agent had fallen back to another path.
func (r *run) watchPath() (check func(got outcome) error) {
	if !r.way.has(postgreSQL) || in(reserves, own)(r.way.trait) {
		return func(outcome) error { return nil }
	}
	before := r.counters(r.t)
	return func(got outcome) error {
		if slices.ContainsFunc(got.results, result.isRefused) { // the branch may have ended before its last call
			return nil
		}
		return r.checkPath(before, r.counters(r.t), got)
	}
}

func (r *run) checkPath(before, after map[string]float64, got outcome) error {
	added := func(name string) float64 { return after["assent_agent_"+name] - before["assent_agent_"+name] }
	var (
		branches    = float64(len(got.results))
		oneTrip     = added("one_trip_total")
		fellBack    = added("one_trip_failed_total")
		withBegin   = added("statement_batches_total/begin")
		withPrepare = added("statement_batches_total/prepare")
		described   = r.args != nil // the server may first have to describe a list
	)
	var wantOneTrip, wantWithPrepare float64
	switch {
	case r.way.has(deferredRest) && !r.way.has(pooled) && arePlainWrites(r.sql[1:]):
		wantWithPrepare = branches
	case r.way.has(expects) && slices.ContainsFunc(r.sql, endsInComment.MatchString): // the server cannot check its expectation
	case r.way.has(prepared) && !r.way.has(immediate) && arePlainWrites(r.sql):
		wantOneTrip = branches
	}
	if described {
		wantOneTrip, wantWithPrepare = min(wantOneTrip, oneTrip+fellBack), min(wantWithPrepare, withPrepare)
	}
	if oneTrip+fellBack != wantOneTrip || withPrepare != wantWithPrepare || !described && withBegin < branches-oneTrip {
		return fmt.Errorf("of %v branches, %v took one trip and %v fell back (want %v in all); %v batches shared BEGIN, and %v the prepare (want %v)",
			branches, oneTrip, fellBack, wantOneTrip, withBegin, withPrepare, wantWithPrepare)
	}
	return nil
}

func (r result) isRefused() bool { return r.refusal != "" }
