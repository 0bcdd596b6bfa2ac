package clientsuite

import (
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
)

var (
	owns  = []string{"run", "own"}
	joins = []string{"join", "own"}
)

// own returns a request for a function with an own branch. It first performs op there, and then takes the steps.
func (s *scene) own(op string, steps ...step) *request {
	marker := s.marker()
	r := run(append([]step{{Own: &ownWork{Op: op, Marker: marker}}}, steps...)...)
	r.Own = &ownBranch{Service: ownService, Locks: []lock{{Key: marker, Mode: "exclusive"}}}
	return r
}

// joining makes r join the transaction with the given id.
func joining(id string, r *request) *request {
	r.Join = &id
	return r
}

// commit commits a transaction that the suite has begun, checks its effects, and reports whether it has committed.
func (s *scene) commit(id string) bool {
	s.noteID(id)
	s.direct(http.MethodPost, "/v1/transactions/"+id+"/commit", "{}")
	return s.settle() == id
}

// ownCases are about own branches.
var ownCases = []clientCase{
	{name: "own: local work commits with the transaction", doc: ownDoc, needs: owns, run: func(s *scene) {
		r := s.own("add", step{Defer: s.op(bank)})
		s.play(r, committed)
		if first := s.requests(stepRequest)[0]; !strings.Contains(first.body, r.Own.Locks[0].Key) {
			s.Fatalf("the first step does not lock the own branch's key")
		}
	}},
	{name: "own: a transaction may have only local work", doc: ownDoc, needs: owns, run: func(s *scene) {
		s.play(s.own("add"), committed)
	}},
	{name: "own: the commit takes one request", doc: runDoc, needs: owns, run: func(s *scene) {
		s.playOneCommit(s.own("add"))
	}},
	{name: "own: a lost response to the commit is requested again", doc: runDoc, needs: owns, run: func(s *scene) {
		s.inject(once(commitRequest, (*exchange).loseResponse))
		equal(s, "tries", s.play(s.own("add"), committed).Tries, 1)
	}},
	{name: "own: local work is rolled back after a no vote", doc: ownDoc, needs: owns, run: func(s *scene) {
		got := s.play(s.own("add", step{Defer: s.scripted(s.op(bank), script{refuse: true})}), aborted)
		equal(s, "the service", got.Service, bank)
	}},
	{name: "own: local work is rolled back if the function fails", doc: ownDoc, needs: owns, run: func(s *scene) {
		s.rollsBack(s.own("add", step{Defer: s.op(bank)}, step{Throw: "out of stock"}))
	}},
	{name: "own: a retry repeats the local work once", doc: ownDoc, needs: owns, run: func(s *scene) {
		equal(s, "tries", s.play(s.own("add", step{Defer: s.scripted(s.op(bank), script{conflicts: 1})}), committed).Tries, 2)
	}},
	{name: "own: a lost ticket is requested again", doc: ownDoc, needs: owns, run: func(s *scene) {
		s.inject(once(stepRequest, (*exchange).loseResponse))
		s.play(s.own("add", step{Defer: s.op(bank)}), committed)
	}},
	{name: "own: an unknown outcome leaves the branch to the agent", doc: ownDoc, needs: owns, run: func(s *scene) {
		s.inject(after(commitRequest, (*exchange).delay, unauthenticated))
		s.play(s.own("add", step{Defer: s.op(bank)}), unknown)
	}},
	{name: "own: a hidden SQL error does not lose the local work", doc: ownDoc, needs: owns, run: func(s *scene) {
		s.play(s.own("swallow", step{Defer: s.op(bank)}), committed, aborted, thrown)
	}},
	{name: "own: the function cannot commit by itself", doc: ownDoc, needs: owns, run: func(s *scene) {
		s.play(s.own("commit", step{Defer: s.scripted(s.op(bank), script{refuse: true})}), aborted, thrown)
	}},
	{name: "join: local work commits with the caller's transaction", doc: ownDoc, needs: joins, run: func(s *scene) {
		id := s.begin()
		s.ask(joining(id, s.own("add")), returned)
		equal(s, "the number of effects before the commit", s.effects(s.markers[0]), 0)
		equal(s, "whether the caller's transaction commits", s.commit(id), true)
	}},
	{name: "join: a failure aborts the caller's transaction", doc: ownDoc, needs: joins, run: func(s *scene) {
		id := s.begin()
		s.ask(joining(id, s.own("add", step{Throw: "out of stock"})), thrown)
		equal(s, "whether the caller's transaction commits", s.commit(id), false)
	}},
	{name: "join: a missing header is an error", doc: ownDoc, needs: joins, run: func(s *scene) {
		s.play(joining("", s.own("add")), thrown, rejected)
	}},
	{name: "join: joining twice is an error", doc: ownDoc, needs: joins, run: func(s *scene) {
		id := s.begin()
		first := joining(id, s.own("add"))
		s.ask(first, returned)
		second := joining(id, s.own("add"))
		second.Own = first.Own // so that the coordinator sees a repetition of the step
		s.ask(second, thrown, rejected, aborted)
		extra := s.markers[1]
		s.markers = s.markers[:1]
		s.commit(id)
		equal(s, "the number of effects of the second join", s.effects(extra), 0)
	}},
	// This case is last, because the program does not survive it.
	{name: "own: nothing stays prepared when the program is killed", doc: ownDoc, needs: owns, alone: true, run: killAtEachStage},
}

// killAtEachStage brings one transaction to each stage of an own branch, and then kills the program.
func killAtEachStage(s *scene) {
	stages := []struct {
		kind      string
		step      string // which step, by a word in its body
		forwarded bool
	}{
		{stepRequest, ownService, true}, // the branch exists, but the program has no ticket
		{stepRequest, bank, false},      // the local transaction is open
		{commitRequest, "", false},      // it is prepared
		{commitRequest, "", true},       // the transaction is committed
	}
	scenes, reached := make([]*scene, len(stages)), make([]atomic.Bool, len(stages))
	for i, stage := range stages {
		scenes[i] = newScene(s.T, s.world)
		defer scenes[i].close()
		scenes[i].inject(func(x *exchange) *reply {
			if !reached[i].Load() && (x.kind != stage.kind || !strings.Contains(x.body, stage.step)) || x.kind == heartbeatRequest {
				return x.forward()
			}
			if stage.forwarded {
				x.forward()
			}
			reached[i].Store(true)
			return x.hang()
		})
		r := scenes[i].own("add", step{Defer: scenes[i].op(bank)})
		r.IdleTimeoutMs = time.Minute.Milliseconds() // settle rolls back sooner
		scenes[i].send(r)
	}
	for i := range stages {
		if !conformance.Poll(s.world.timeout, reached[i].Load) {
			s.Fatalf("transaction %d of %d, which run concurrently, did not send its %s request", i+1, len(stages), stages[i].kind)
		}
	}
	s.world.program.kill()
	s.Logf("the program is killed")
	for i, stage := range stages {
		equal(s, "whether a transaction commits", scenes[i].settle() != "", stage.kind == commitRequest && stage.forwarded)
	}
}
