package clientsuite

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
)

// maxPool is the documented limit of the program's pool.
const maxPool = 10

// poolCases are about own branches that compete for connections. They run alone, because they fill the pool.
func poolCases() (cases []clientCase) {
	for _, named := range []bool{false, true} {
		prefix, features := "pool: ", []string{"run", "own", "bounded_pool"}
		if named {
			prefix, features = "pool: named: ", append(features, namedFeature)
		}
		add := func(name string, play func(s *scene, named bool), also ...string) {
			cases = append(cases, clientCase{
				name: prefix + name, doc: ownDoc, needs: slices.Concat(features, also), alone: true, run: func(s *scene) { play(s, named) },
			})
		}
		add("concurrent transfers all commit", playConcurrentTransfers)
		add("a wait for a connection ends with the transaction", playFullPool, "join")
		add("branches that wait for a key let its holder join", playJoiningHolder, "join")
	}
	return cases
}

func playConcurrentTransfers(s *scene, named bool) {
	// Each transfer needs the first key of a later one, which must not take it while it waits for a connection.
	const transfers = 4 * maxPool
	accounts := newMarker()
	var responses []<-chan []byte
	for i := range transfers {
		target := lock{Service: ownService, Key: fmt.Sprint(accounts, "/", (i+transfers/2)%transfers), Mode: "exclusive"}
		r := s.own("add", step{SleepMs: 50}, step{Lock: []lock{target}})
		r.Own.Locks[0].Key, r.Tries = fmt.Sprint(accounts, "/", i), 100
		r.Own.Named = named
		responses = append(responses, s.send(r))
	}
	s.allCommit(responses)
}

func playFullPool(s *scene, named bool) {
	holder, key := s.begin(), newMarker()
	release := func() { s.direct(http.MethodPost, "/v1/transactions/"+holder+"/rollback", "{}") }
	defer release()
	s.direct(http.MethodPost, "/v1/transactions/"+holder+"/locks",
		fmt.Sprintf(`{"step":1,"locks":[{"service":%q,"key":%q}]}`, ownService, key))
	waiter := func(s *scene) *request {
		r := s.own("add", step{Lock: []lock{{Service: ownService, Key: key, Mode: "shared"}}})
		r.DeadlineMs = (4 * s.world.timeout).Milliseconds() // so that the client's deadline does not end the wait
		return r
	}
	var responses []<-chan []byte
	for range maxPool {
		r := waiter(s)
		r.Own.Named = named
		r.TimeoutMs = (10 * time.Minute).Milliseconds()
		responses = append(responses, s.send(r))
	}
	// The suite cannot see that the pool is full. If it is not yet, the late requests time out on the key instead.
	if !conformance.Poll(s.world.timeout, func() bool { return len(s.requests(locksRequest)) > 0 }) {
		s.Fatalf("no own branch has requested its second key")
	}
	late := newScene(s.T, s.world)
	defer late.close()
	r := waiter(late)
	r.TimeoutMs, r.IdleTimeoutMs, r.Tries = 1000, 3000, 1
	r.Own.Named = named
	running := late.send(r)
	late.ask(joining(late.beginFor(time.Second), waiter(late)), aborted, thrown)
	late.await(running, aborted, thrown)
	equal(s, "the late transaction that has committed", late.settle(), "")
	release()
	s.allCommit(responses)
}

func playJoiningHolder(s *scene, named bool) {
	holder, key := s.begin(), newMarker()
	s.noteID(holder)
	defer s.direct(http.MethodPost, "/v1/transactions/"+holder+"/rollback", "{}")
	s.direct(http.MethodPost, "/v1/transactions/"+holder+"/locks",
		fmt.Sprintf(`{"step":1,"locks":[{"service":%q,"key":%q}]}`, ownService, key))
	branch := func() *request {
		r := s.own("add")
		r.Own.Locks = []lock{{Key: key, Mode: "shared"}}
		return r
	}
	joins := map[string]<-chan []byte{}
	for range maxPool {
		id := s.begin()
		s.noteID(id)
		joins[id] = s.send(joining(id, branch()))
	}
	var runs []<-chan []byte
	for range maxPool {
		r := branch()
		r.Own.Named = named
		runs = append(runs, s.send(r))
	}
	requested := func() bool { // by every join, and by at least one run
		steps := len(s.requests(stepRequest))
		return steps > maxPool || named && steps == maxPool && len(s.requests(beginRequest)) > 0
	}
	if !conformance.Poll(s.world.timeout, requested) {
		s.Fatalf("not every join has requested its keys: it must do so before it waits for a connection")
	}
	commit := func(id string, join <-chan []byte) {
		s.await(join, returned)
		s.direct(http.MethodPost, "/v1/transactions/"+id+"/commit", "{}")
	}
	commit(holder, s.send(joining(holder, branch())))
	for id, join := range joins {
		commit(id, join)
	}
	s.allCommit(runs)
}

// allCommit checks that concurrent requests commit, and that each has its effect once.
func (s *scene) allCommit(responses []<-chan []byte) {
	for _, r := range responses {
		s.await(r, committed)
	}
	for _, id := range s.transactions() {
		s.end(id)
	}
	for _, marker := range s.markers {
		equal(s, "the number of effects of "+marker, s.effects(marker), 1)
	}
}
