package clientsuite

import (
	"context"
	"fmt"
	"net/http"

	"github.com/assent-tx/assent/internal/conformance"
)

const stopFeature = "stop_on_abort"

// stopCases abort a transaction whose function would otherwise outlast the case.
var stopCases = []clientCase{
	{name: "run: an abort stops the function", doc: cancelDoc, needs: []string{"run", stopFeature}, run: func(s *scene) {
		s.abortAfterFirstStep()
		s.wantStopped(s.send(patient(run(step{Defer: s.op(bank)}, step{Wait: true}))))
	}},
	{name: "own: an abort stops the statement", doc: cancelDoc, needs: []string{"run", "own", stopFeature}, run: func(s *scene) {
		slow := s.slowStatement()
		responses := s.send(patient(s.own("add", slow)))
		s.awaitStatement(slow)
		s.rollback(s.transactions()[0])
		s.wantStopped(responses)
	}},
	{
		name:  "own: a conflict stops the statement, and is retried",
		doc:   cancelDoc,
		needs: []string{"run", "own", stopFeature},
		run: func(s *scene) {
			older, slow := s.begin(), s.slowStatement()
			r := patient(s.own("add", slow))
			responses := s.send(r)
			s.awaitStatement(slow)
			s.direct(http.MethodPost, "/v1/transactions/"+older+"/locks",
				fmt.Sprintf(`{"step":1,"locks":[{"service":%q,"key":%q}]}`, ownService, r.Own.Locks[0].Key))
			s.end(s.transactions()[0])
			s.rollback(older)
			s.awaitStatement(slow)
			ids := s.transactions()
			s.rollback(ids[len(ids)-1])
			equal(s, "tries", s.wantStopped(responses).Tries, 2)
		},
	},
	{name: "join: an abort stops the statement", doc: cancelDoc, needs: []string{"join", "own", stopFeature}, run: func(s *scene) {
		id, slow := s.begin(), s.slowStatement()
		responses := s.send(joining(id, patient(s.own("add", slow))))
		s.awaitStatement(slow)
		s.rollback(id)
		s.wantStopped(responses)
	}},
}

// abortAfterFirstStep rolls the transaction back without reporting that in the step's response.
func (s *scene) abortAfterFirstStep() {
	s.inject(once(stepRequest, func(x *exchange) *reply {
		defer s.rollback(x.id)
		return x.forward()
	}))
}

// wantStopped checks that a call reports the suite's rollback, and that its transactions end. They cannot while a
// statement runs.
func (s *scene) wantStopped(responses <-chan []byte) *response {
	got := s.await(responses, aborted)
	s.judge(got)
	equal(s, "the reason", got.Reason, "CLIENT_ROLLBACK")
	return got
}

// slowStatement returns a step whose statement is unique, and outlasts the case.
func (s *scene) slowStatement() step {
	marker := newMarker()
	return step{Own: &ownWork{Op: "sql", Marker: marker, SQL: s.world.db.SlowQuery(marker)}}
}

// awaitStatement waits until the database runs the statement of a step.
func (s *scene) awaitStatement(slow step) {
	ctx, cancel := context.WithTimeout(context.Background(), s.world.timeout)
	defer cancel()
	if !conformance.Poll(s.world.timeout, func() bool {
		running, err := s.world.db.Running(ctx, slow.Own.SQL)
		return err == nil && running
	}) {
		s.Fatalf("the function does not run %s", slow.Own.SQL)
	}
}
