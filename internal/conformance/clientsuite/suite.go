// Package clientsuite is the conformance suite for clients. docs/reference/conformance.md specifies the program
// that it tests.
//
//	case ──request──► program ──► the case's three proxies ──► a real coordinator ──► scripted services
//	                                                                              └─► the database's agent
//
// A case tells its proxies which faults to inject, sends a request to the program, and then compares the reported
// outcome with what happened at the coordinator and the services. All cases share the program, the coordinator and
// the services, and are told apart by their proxies and by the markers in their payloads.
package clientsuite

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/conformance"
)

// features are those that a program can declare.
var features = []string{
	"submit", "run", "get", "labels", "order", "big_integers", "own", "join", "join_steps", "calls", "bounded_pool", "codes", "positions",
	keysFeature, overloadFeature, cancelFeature, stopFeature, namedFeature, resultsFeature,
}

// The sections of the documentation that state the requirements.
const (
	doc         = "reference/conformance.md#"
	requestsDoc = doc + "requests"
	retriesDoc  = doc + "ids-and-retries"
	outcomesDoc = doc + "outcomes"
	clustersDoc = doc + "clusters-and-tokens"
	runDoc      = doc + "running-a-function"
	keysDoc     = doc + "idempotency-keys"
	cancelDoc   = doc + "aborts-and-cancellation"
	ownDoc      = doc + "own-branches"
	namedDoc    = doc + "named-branches"
	resultsDoc  = doc + "results"
)

// clientCase is one case. needs lists the features that the program must declare.
type clientCase struct {
	name, doc string
	needs     []string
	alone     bool
	run       func(s *scene)
}

// allCases begins with the cases that wait longest, so that the others run meanwhile.
func allCases() []clientCase {
	return slices.Concat(waitingCases(), overloadCases(), stopCases, idempotencyCases(), decisionCases(), cancelCases(),
		submitCases, runCases, lossCases(), joinCases, namedCases, poolCases(), ownCases, resultsCases())
}

// Cases returns all cases, for listing them. None of them can run.
func Cases() []conformance.Case { return casesOf(&world{}, nil) }

func casesOf(w *world, declared []string) []conformance.Case {
	var list []conformance.Case
	for _, c := range allCases() {
		skip := ""
		if i := slices.IndexFunc(c.needs, func(f string) bool { return !slices.Contains(declared, f) }); i >= 0 {
			skip = "needs the feature " + c.needs[i]
		} else if slices.Contains(c.needs, "own") && w.db == nil {
			skip = "needs --dsn"
		}
		list = append(list, conformance.Case{Name: c.name, Doc: c.doc, Alone: c.alone, Skip: skip, Run: func(t *conformance.T) {
			s := newScene(t, w)
			defer s.close()
			c.run(s)
		}})
	}
	return list
}

// Run tests a program. dsn is optional. An error means that the suite could not run.
func Run(ctx context.Context, serve Program, dsn string, o conformance.Options) (report *conformance.Report, err error) {
	w := &world{timeout: o.Timeout}
	defer func() { err = errors.Join(err, w.close()) }()
	if err := w.createDatabase(ctx, dsn); err != nil {
		return nil, err
	}
	w.program = startProgram(ctx, serve, w.databaseURL)
	defer w.program.kill()
	if err := w.start(ctx); err != nil { // while the program starts
		return nil, err
	}
	declared, err := w.program.features(o.StartTimeout())
	if err != nil {
		return nil, err
	}
	for _, name := range declared {
		if !slices.Contains(features, name) {
			return nil, fmt.Errorf("the program declares the unknown feature %q: the features are %q", name, features)
		}
	}
	results, err := conformance.Run(ctx, casesOf(w, declared), &o)
	if err != nil {
		return nil, err
	}
	return &conformance.Report{Results: results, Log: w.program.log.String()}, nil
}
