package clientsuite

import (
	"net/http"
	"strings"
)

var joinsWithSteps = []string{"join", "own", "join_steps"}

var joinsWithCalls = []string{"join", "own", "calls"}

// joinCases are about the steps of joined work, and about joins that must abort the caller's transaction.
var joinCases = []clientCase{
	{name: "join: operations and messages commit with the caller's transaction", doc: ownDoc, needs: joinsWithSteps, run: func(s *scene) {
		id := s.begin()
		s.ask(joining(id, s.own("add", step{Defer: s.op(bank)}, step{AfterCommit: s.action("mail")})), returned)
		for _, x := range s.requests(stepRequest) {
			want := "own/" + ownService
			if strings.Contains(x.body, s.markers[0]) {
				want += "/1"
			} else if strings.Contains(x.body, s.markers[1]) {
				want += "/2"
			}
			equal(s, "step_key", member(x.body, "step_key"), want)
		}
		equal(s, "whether the caller's transaction commits", s.commit(id), true)
	}},
	{name: "join: a failure after a step cannot be retried", doc: ownDoc, needs: joinsWithSteps, run: func(s *scene) {
		id := s.begin()
		r := joining(id, s.own("add", step{Defer: s.op(bank)}, step{Throw: "out of stock"}))
		s.ask(r, thrown)
		r.Run = r.Run[:1]
		s.failsToJoin(r)
	}},
	{name: "join: a conflicting step aborts even if it is caught", doc: ownDoc, needs: joinsWithSteps, run: func(s *scene) {
		s.failStep(func(x *exchange) *reply { return x.reject(http.StatusConflict, "STEP_CONFLICT") })
	}},
	{name: "join: a step with an unknown outcome aborts even if it is caught", doc: ownDoc, needs: joinsWithSteps, run: func(s *scene) {
		s.failStep(func(x *exchange) *reply {
			x.forward()
			return x.reject(http.StatusInternalServerError, "INTERNAL")
		})
	}},
	{name: "join: a write claims the tokens of its call", doc: ownDoc, needs: joinsWithCalls, run: func(s *scene) {
		s.joinClaims(s.own("add"), "call/first call/second")
	}},
	{name: "join: a write under a shared key claims the tokens", doc: ownDoc, needs: joinsWithCalls, run: func(s *scene) {
		r := s.own("add")
		r.Own.Locks[0].Mode = "shared"
		s.joinClaims(r, "call/first call/second")
	}},
	{name: "join: a shared key without a write leaves the tokens free", doc: ownDoc, needs: joinsWithCalls, run: func(s *scene) {
		r := run(step{SleepMs: 1})
		r.Own = &ownBranch{Service: ownService, Locks: []lock{{Key: newMarker(), Mode: "shared"}}}
		s.joinClaims(r, "")
	}},
	{name: "join: a failed claim aborts the transaction", doc: ownDoc, needs: joinsWithCalls, run: func(s *scene) {
		s.inject(func(x *exchange) *reply {
			if x.kind == locksRequest {
				return x.reject(http.StatusBadRequest, "TOO_MANY_STEPS")
			}
			return x.forward()
		})
		r := joining(s.begin(), s.own("add"))
		r.Call = "first"
		s.failsToJoin(r)
	}},
	{name: "join: a second join aborts the transaction", doc: ownDoc, needs: joinsWithSteps, run: joinTwice},
	{name: "join: a second join aborts another identity's transaction", doc: ownDoc, needs: joinsWithSteps, run: func(s *scene) {
		s.inject(asOtherIdentity)
		joinTwice(s)
	}},
	{name: "join: a rejected join aborts the transaction", doc: ownDoc, needs: joinsWithSteps, run: joinWithInvalidKey},
	{name: "join: a rejected join aborts another identity's transaction", doc: ownDoc, needs: joinsWithSteps, run: func(s *scene) {
		s.inject(asOtherIdentity)
		joinWithInvalidKey(s)
	}},
}

// asOtherIdentity rejects rollbacks, as a coordinator does if the client does not own the transaction.
func asOtherIdentity(x *exchange) *reply {
	if x.kind == rollbackRequest {
		return x.reject(http.StatusForbidden, "NOT_OWNER")
	}
	return x.forward()
}

// joinClaims makes r a join whose call has two tokens, and checks the step keys of its claims.
func (s *scene) joinClaims(r *request, want string) {
	id := s.begin()
	r.Call = "first, second"
	s.ask(joining(id, r), returned)
	var keys []string
	for _, x := range s.requests(locksRequest) {
		keys = append(keys, member(x.body, "step_key"))
	}
	equal(s, "the keys of the claims", strings.Join(keys, " "), want)
	equal(s, "whether the caller's transaction commits", s.commit(id), true)
}

// failsToJoin checks that a join fails, and that a caller that ignores this cannot commit.
func (s *scene) failsToJoin(r *request) {
	s.ask(r, thrown, rejected, aborted, unknown)
	equal(s, "whether the caller's transaction commits", s.commit(*r.Join), false)
}

// failStep applies f to a step whose error the joined work ignores.
func (s *scene) failStep(f fault) {
	op := s.op(bank)
	s.inject(func(x *exchange) *reply {
		if strings.Contains(x.body, op.Payload.Marker) {
			return f(x)
		}
		return x.forward()
	})
	s.failsToJoin(joining(s.begin(), s.own("add", step{Defer: op, Catch: true})))
}

func joinTwice(s *scene) {
	// With the same keys the database detects the second join, and with other keys the coordinator does.
	for _, sameKeys := range []bool{true, false} {
		id := s.begin()
		first, second := joining(id, s.own("add")), joining(id, s.own("add"))
		if sameKeys {
			second.Own = first.Own
		}
		s.ask(first, returned)
		s.failsToJoin(second)
	}
}

func joinWithInvalidKey(s *scene) {
	r := joining(s.begin(), s.own("add"))
	r.Own.Locks[0].Key = "empty//segment"
	s.failsToJoin(r)
}
