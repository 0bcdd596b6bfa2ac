package clientsuite

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/conformance"
)

const namedFeature = "named_branches"

var names = []string{"run", "own", namedFeature}

// named makes r name its own branch at the begin.
func named(r *request) *request {
	r.Own.Named = true
	return r
}

// namedCases are about own branches that the begin names.
var namedCases = []clientCase{
	{name: "named: a transaction takes two requests", doc: namedDoc, needs: names, run: func(s *scene) {
		r := named(s.own("add"))
		s.playOneCommit(r)
		equal(s, "the number of begin requests", len(s.requests(beginRequest)), 1)
		equal(s, "the number of steps", len(s.requests(stepRequest))+len(s.requests(locksRequest)), 0)
		if !strings.Contains(s.requests(beginRequest)[0].body, r.Own.Locks[0].Key) {
			s.Fatalf("the begin does not lock the own branch's key")
		}
	}},
	{name: "named: later steps commit with the branch", doc: namedDoc, needs: names, run: func(s *scene) {
		s.play(named(s.own("add", step{Defer: s.op(bank)}, lockStep())), committed)
	}},
	{name: "named: local work is rolled back if the function fails", doc: namedDoc, needs: names, run: func(s *scene) {
		s.rollsBack(named(s.own("add", step{Throw: "out of stock"})))
	}},
	{name: "named: a lost ticket is requested again", doc: namedDoc, needs: names, run: func(s *scene) {
		s.inject(once(beginRequest, (*exchange).loseResponse))
		got := s.play(named(s.own("add")), committed)
		equal(s, "the number of transactions", len(s.transactions()), 1)
		equal(s, "the number of branches", len(s.get(got.ID).Branches), 1)
	}},
	{name: "named: a retry names the branch again", doc: namedDoc, needs: names, run: func(s *scene) {
		r := named(s.own("add", step{Defer: s.scripted(s.op(bank), script{conflicts: 1})}))
		equal(s, "tries", s.play(r, committed).Tries, 2)
		for _, x := range s.requests(beginRequest) {
			if !strings.Contains(x.body, r.Own.Locks[0].Key) {
				s.Fatalf("a begin does not lock the own branch's key")
			}
		}
	}},
	{name: "named: a begin that is wounded is retried", doc: namedDoc, needs: names, run: func(s *scene) {
		r, older := named(s.own("add")), s.begin()
		defer s.direct(http.MethodPost, "/v1/transactions/"+older+"/rollback", "{}")
		parent := r.Own.Locks[0].Key
		r.Own.Locks = []lock{{Key: parent + "/1", Mode: "exclusive"}, {Key: parent + "/2", Mode: "exclusive"}}
		s.lockAtOwnService(older, 1, parent+"/2")
		responses := s.send(r)
		first := s.awaitWaiter()
		s.lockAtOwnService(older, 2, parent+"/1")
		s.direct(http.MethodPost, "/v1/transactions/"+older+"/rollback", "{}")
		got := s.await(responses, committed)
		s.judge(got)
		equal(s, "tries", got.Tries, 1) // the first attempt never calls the function
		begins := s.requests(beginRequest)
		equal(s, "retry_of", member(begins[len(begins)-1].body, "retry_of"), first)
	}},
	{name: "named: a begin that times out does not call the function", doc: namedDoc, needs: names, run: func(s *scene) {
		r, holder := named(s.own("add")), s.begin()
		defer s.direct(http.MethodPost, "/v1/transactions/"+holder+"/rollback", "{}")
		s.lockAtOwnService(holder, 1, r.Own.Locks[0].Key)
		r.TimeoutMs, r.Tries = 1000, 1
		equal(s, "tries", s.play(r, aborted, thrown).Tries, 0) // on a busy machine, the wait for the pool may end first
	}},
	{
		name: "named: a call that is canceled while it waits for a key is rolled back", doc: namedDoc,
		needs: []string{"run", "own", namedFeature, cancelFeature},
		run: func(s *scene) {
			r, holder := named(s.own("add")), s.begin()
			defer s.direct(http.MethodPost, "/v1/transactions/"+holder+"/rollback", "{}")
			s.lockAtOwnService(holder, 1, r.Own.Locks[0].Key)
			r.IdleTimeoutMs = 600_000 // so that only a rollback ends the transaction
			responses := s.send(r)
			id := s.awaitWaiter()
			s.world.program.write(fmt.Appendf(nil, "{\"cancel\":%d}\n", r.N))
			s.await(responses, thrown, aborted, rejected, unknown)
			if !conformance.Poll(s.world.timeout/2, func() bool { return s.get(id).Abort.Reason == "CLIENT_ROLLBACK" }) {
				s.Fatalf("the client has not rolled back transaction %s", id)
			}
		},
	},
	{
		name: "named: a duplicate is replayed", doc: namedDoc, needs: []string{"run", "own", namedFeature, keysFeature},
		run: func(s *scene) {
			r := keyed(named(s.own("add")))
			s.play(r, committed)
			equal(s, "tries", s.play(r, replayed).Tries, 0)
		},
	},
	{name: "named: a rejected begin leaves nothing open", doc: namedDoc, needs: names, run: func(s *scene) {
		s.inject(func(x *exchange) *reply {
			x.body = strings.ReplaceAll(x.body, ownService, "unregistered")
			return x.forward()
		})
		got := s.ask(named(s.own("add")), rejected)
		equal(s, "the reason", got.Reason, "UNKNOWN_SERVICE")
		equal(s, "tries", got.Tries, 0)
		if state := s.get(s.transactions()[0]).State; state == "active" {
			s.Fatalf("the transaction is %s", state)
		}
		s.judge(got)
	}},
	{name: "named: a response without a ticket is not committed", doc: namedDoc, needs: names, run: func(s *scene) {
		s.inject(once(beginRequest, func(x *exchange) *reply {
			return x.forward().edit(func(t map[string]any) { delete(t, "tickets") })
		}))
		// A client may repeat the begin, and so get the ticket after all.
		if s.play(named(s.own("add")), committed, thrown, rejected, unknown).Outcome != committed {
			equal(s, "the number of commit requests", len(s.requests(commitRequest)), 0)
		}
	}},
}

// lockAtOwnService takes a step that locks a key of the own branches' service, in a transaction of the suite's own.
func (s *scene) lockAtOwnService(id string, number int, key string) {
	r := s.direct(http.MethodPost, "/v1/transactions/"+id+"/locks",
		fmt.Sprintf(`{"step":%d,"locks":[{"service":%q,"key":%q}]}`, number, ownService, key))
	if r.status != http.StatusOK {
		s.Fatalf("the suite cannot lock a key: %s", r.body)
	}
}

// awaitWaiter waits until the program's first transaction waits for a key, and returns its id.
func (s *scene) awaitWaiter() string {
	if !conformance.Poll(s.world.timeout, func() bool {
		ids := s.transactions()
		return len(ids) > 0 && s.get(ids[0]).WaitsFor != nil
	}) {
		s.Fatalf("the transaction does not wait for its key")
	}
	return s.transactions()[0]
}

// playOneCommit plays a request that commits, and checks that no request follows the response "committed". On a busy
// machine, the first response may say "committing" instead.
func (s *scene) playOneCommit(r *request) {
	var ended atomic.Bool
	s.inject(func(x *exchange) *reply {
		if ended.Load() && x.transactional() && x.kind != heartbeatRequest {
			s.Errorf("the client sent a %s request after the transaction had ended", x.kind)
		}
		if x.kind == commitRequest && x.nth == 1 && member(x.body, "wait") == "decided" {
			s.Errorf("the commit does not wait for the agent, so the client would need a second request")
		}
		response := x.forward()
		if x.kind == commitRequest && response != nil && member(response.body, "state") == committed {
			ended.Store(true)
		}
		return response
	})
	s.play(r, committed)
}
