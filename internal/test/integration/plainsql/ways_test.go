//go:build integration

package plainsql

// way is one way to run a case's statements through an agent.
type way struct {
	name string
	trait
	form form
	run  func(r *run) []result // runs the case's transactions
}

// ways is the table of ways. The functions in run_test.go adapt to a way's traits, so a new way is usually only a new row.
var ways = []way{
	{"two phases", clientSQL | prepared, asClientSQL, each((*run).branch)},
	{"separate operations with expect", clientSQL | prepared | separate | expects, asClientSQL, each((*run).branch)},
	{"one phase", clientSQL | onePhase, asClientSQL, each((*run).branch)},
	{"abort", clientSQL | prepared | aborts, asClientSQL, each((*run).branch)},
	{"immediate", clientSQL | prepared | separate | immediate, asClientSQL, each((*run).branch)},
	{"immediate then deferred", clientSQL | prepared | separate | immediate | deferredRest, asClientSQL, each((*run).branch)},
	{"immediate then abort", clientSQL | prepared | separate | immediate | aborts, asClientSQL, each((*run).branch)},
	{"no multi-statements", clientSQL | prepared | unjoined, asUnjoinedSQL, each((*run).branch)},
	{"named", prepared, asStatements, each((*run).branch)},
	{"named and immediate", prepared | immediate, asStatements, each((*run).branch)},

	{"reserve", reserves, asReserve, each((*run).branch)},
	{"reserve in one phase", reserves | onePhase, asReserve, each((*run).branch)},
	{"reserve alone", reserves | alone, asReserve, each((*run).branch)},
	{"reserve after a rehearsal", reserves | repeats, asReserve, each((*run).afterRehearsal)},
	{"reserve in a group", reserves | grouped, asReserve, (*run).group},
	{"reserve beside a refusal", reserves | grouped | repeats, asReserve, (*run).groupWithRefusal},
	{"confirm alone", reserves | decided | returnsNothing | alone, asConfirm, each((*run).branch)},
	{"confirm in a group", reserves | decided | returnsNothing | grouped, asConfirm, (*run).group},
	{"confirm rehearsed then abort", reserves | returnsNothing | repeats | aborts, asRehearsedConfirm, each((*run).branch)},
	{"cancel", reserves | decided | returnsNothing, asCancel, each((*run).cancel)},

	{"trigger of a declared change", reserves | decided | returnsNothing | grouped | repeats | triggered, asGive, (*run).group},
	{"trigger of an expiry", reserves | decided | returnsNothing | repeats | triggered | expires, asHold, each((*run).expiry)},
	{"own branch", own | prepared, asOwnBranch, each((*run).ownBranch)},

	// Without the cases that have handlers, the PostgreSQL agent keeps its lock timeouts and sends other statements.
	{"two phases", noHandlers | clientSQL | prepared, asClientSQL, each((*run).branch)},
	{"immediate then deferred", noHandlers | clientSQL | prepared | separate | immediate | deferredRest, asClientSQL, each((*run).branch)},
	{"reserve in a group", noHandlers | reserves | grouped, asReserve, (*run).group},

	// One way for each place where the agent cleans a session that it shares with the application.
	{"two phases", pooled | clientSQL | prepared, asClientSQL, each((*run).branch)},
	{"one phase", pooled | clientSQL | onePhase, asClientSQL, each((*run).branch)},
	{"immediate then deferred", pooled | clientSQL | prepared | separate | immediate | deferredRest, asClientSQL, each((*run).branch)},
	{"reserve in a group", pooled | reserves | grouped, asReserve, (*run).group},
	{"confirm alone", pooled | reserves | decided | returnsNothing | alone, asConfirm, each((*run).branch)},
	{"trigger of an expiry", pooled | reserves | decided | returnsNothing | repeats | triggered | expires, asHold, each((*run).expiry)},
}

// each runs the case's transactions one after the other.
func each(transaction func(*run) result) func(*run) []result {
	return func(r *run) (results []result) {
		for range r.want.results {
			results = append(results, transaction(r))
		}
		return results
	}
}
