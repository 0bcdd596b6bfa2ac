package clientsuite

import (
	"time"

	"github.com/assent-tx/assent/internal/conformance"
)

var (
	submits = []string{"submit"}
	gets    = []string{"get"}
)

// submitCases are about submissions and single requests.
var submitCases = []clientCase{
	{name: "submit: the caller's id is executed once", doc: retriesDoc, needs: submits, run: func(s *scene) {
		r := submit(s.op(bank), s.action("book"), s.action("mail"))
		r.Submit.ID = conformance.NewID(time.Now())
		for range 2 {
			equal(s, "the id", s.play(r, committed).ID, r.Submit.ID)
		}
	}},
	{name: "submit: the caller's expired id is not replaced", doc: outcomesDoc, needs: submits, run: func(s *scene) {
		r := submit(s.op(bank), s.op(shop))
		r.Submit.ID = conformance.NewID(time.Now().Add(-24 * time.Hour))
		s.inject(func(x *exchange) *reply {
			if x.id == r.Submit.ID {
				return x.rejectTime(time.Now())
			}
			return x.forward()
		})
		equal(s, "the id", s.play(r, unknown).ID, r.Submit.ID)
	}},
	{name: "submit: an id is not replaced after a lost response", doc: retriesDoc, needs: submits, run: func(s *scene) {
		s.inject(after(submitRequest, (*exchange).loseResponse, func(x *exchange) *reply {
			if ids := s.transactions(); len(ids) > 0 && x.id == ids[0] { // it has been forgotten
				return x.rejectTime(time.Now().Add(30 * time.Second))
			}
			return x.forward()
		}))
		s.play(submit(s.op(bank), s.op(shop)), unknown)
	}},
	{name: "get and rollback report the state", doc: requestsDoc, needs: gets, run: func(s *scene) {
		id := s.begin()
		equal(s, "the state", s.ask(&request{Get: id}, returned).State, "active")
		s.inject(once(rollbackRequest, (*exchange).loseResponse))
		equal(s, "the state after the rollback", s.ask(&request{Rollback: id}, returned).State, aborted)
		equal(s, "the state at the coordinator", s.get(id).State, aborted)
	}},
	{name: "get of an unknown transaction is rejected", doc: outcomesDoc, needs: gets, run: func(s *scene) {
		equal(s, "the reason", s.ask(&request{Get: conformance.NewID(time.Now())}, rejected).Reason, "NOT_FOUND")
	}},
}

// lossCases lose the first request of each kind, or its response.
func lossCases() (cases []clientCase) {
	for _, kind := range []string{submitRequest, beginRequest, locksRequest, stepRequest, commitRequest, rollbackRequest} {
		feature := "run"
		if kind == submitRequest {
			feature = "submit"
		}
		lose := func(what string, f fault) clientCase {
			return clientCase{
				name:  feature + ": a lost " + kind + " " + what + " is retried",
				doc:   retriesDoc,
				needs: []string{feature},
				run: func(s *scene) {
					s.inject(once(kind, f))
					switch kind {
					case submitRequest:
						s.play(submit(s.op(bank), s.op(shop)), committed)
					case rollbackRequest:
						s.rollsBack(run(step{Now: s.op(bank)}, step{Throw: "out of stock"}))
					default:
						s.playEveryStep()
					}
					equal(s, "the number of transactions", len(s.transactions()), 1)
				},
			}
		}
		cases = append(cases, lose("request", (*exchange).delay), lose("response", (*exchange).loseResponse))
	}
	return cases
}
