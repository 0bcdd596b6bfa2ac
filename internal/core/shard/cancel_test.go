package shard

import "testing"

// In each case, a request is canceled while it waits for the log. Replying with just the transaction's state would look
// like a success, although the request has had no effect.
func TestCanceledRequestPassesTheOrdinaryChecks(t *testing.T) {
	for name, c := range map[string]struct{ before, request, reached, cancel, want string }{
		"submission of other work": {
			before:  "submit t1 a",
			request: "answer t1 0 yes; submit t1 b body=2; commit", reached: "reply 1: t1 committing",
			cancel: "cancel 2 t1", want: "reply 2: ID_CONFLICT",
		},
		"submission of the same work": {
			before:  "submit t1 a",
			request: "answer t1 0 yes; submit t1 a wait=completed; commit", reached: "reply 1: t1 committing",
			cancel: "cancel 2 t1", want: "reply 2: t1 committing [a finishing yes] repeated",
		},
		"step after the commit request": {
			before:  "open t1; enlist t1 1 a; seal t1",
			request: "answer t1 0 yes; enlist t1 2 b; commit", reached: "reply 3: t1 committing",
			cancel: "cancel 4 t1", want: "reply 4: OUTCOME_UNKNOWN",
		},
		"settlement of a transaction without branches": {
			before:  "get t2",
			request: "rollback t1; settle t1 0 committed force; commit", reached: "reply 2: t1 aborted",
			cancel: "cancel 3 t1", want: "reply 3: NOT_FOUND",
		},
		"resolution": {
			before:  "submit t1 a; answer t1 0 yes; answer t1 0 unknown",
			request: "resolve t1", reached: "propose [",
			cancel: "cancel 2 t1", want: "reply 2: OUTCOME_UNKNOWN",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPlay(t, scenarioDefaults()).do("%s", c.before)
			p.doSlowly(c.request).shows(c.reached)
			p.doSlowly(c.cancel).shows(c.want)
			if p.sh.requests.waiting != 0 {
				t.Errorf("%d requests count as waiting, want none", p.sh.requests.waiting)
			}
		})
	}
}
