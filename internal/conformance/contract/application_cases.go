package contract

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/node/rm"
)

var (
	external   = feature{"the feature external", func(t *Target) bool { return t.External.Succeed != nil }}
	sharesPool = feature{"the feature shared_pool, and --dsn", func(t *Target) bool { return t.Block != nil }}
)

// ApplicationCases returns the cases for what an SDK offers to an application, beyond the protocol.
func (s *Suite) ApplicationCases() []conformance.Case {
	list := []conformance.Case{{
		Name: "branches end while ordinary queries fill the pool", Doc: featuresDoc,
		Alone: true, Skip: s.missing(prepares, []feature{sharesPool}),
		Run: func(t *conformance.T) { endBehindQueries(&env{T: t, suite: s}) },
	}}
	for _, c := range externalCases {
		list = append(list, conformance.Case{
			Name: "external action: " + c.name, Doc: featuresDoc, Skip: s.missing(external, c.needs),
			Run: func(t *conformance.T) { c.run(&actionEnv{&env{T: t, suite: s}, &s.target.External}) },
		})
	}
	return slices.Concat(list, s.codeCases(), s.contractCases())
}

var externalCases = []actionCase{
	{name: "do and undo get stable keys", run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		for range 2 {
			in.result = in.must("do", rm.Executed).Results[0]
			var got struct{ Key string }
			if json.Unmarshal(in.result, &got) != nil || got.Key != in.key("do") {
				e.Fatalf("the result is %s; want the key %q", in.result, in.key("do"))
			}
		}
		in.must("undo", rm.Done)
	}},
	{name: "a failure is not a refusal, and does not skip the undo", run: func(e *actionEnv) {
		in := e.invocation(e.target.Throw)
		e.check(in.try("do"), "do", "indefinite")
		in.result = []byte(`{"key":"other","marker":"other"}`)
		e.check(in.try("undo"), "an undo whose handler fails", "indefinite")
	}},
	{name: "a refusal does not rule out earlier attempts", run: func(e *actionEnv) {
		if r := e.invocation(e.target.Refuse).must("do", rm.Refused); r.Definite {
			e.Fatalf(`do returned %s; want no "refused":true, because nothing is stored`, r)
		}
	}},
	{name: "an unsigned call is rejected", needs: []feature{signs}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.unsigned = true
		in.denied("do")
		in.denied("undo")
	}},
	{name: "a call for other data is rejected", needs: []feature{identifies}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.identity = "other"
		r, _ := in.deliver("do")
		e.checkStatus(r, "do", http.StatusMisdirectedRequest)
	}},
}

func endBehindQueries(e *env) {
	const queries, pool = 12, 10
	target := &e.suite.target
	kept, dropped := e.branch(target.Succeed), e.branch(target.Succeed)
	kept.expect("prepare", "yes")
	dropped.expect("prepare", "yes")
	ctx, cancel := context.WithTimeout(context.Background(), 2*target.StepTimeout)
	defer cancel()
	ended := make(chan error, queries)
	for range queries {
		go func() { ended <- target.Block(ctx) }()
	}
	blocked := func(want int) func() bool {
		return func() bool {
			n, err := target.Blocked(ctx)
			return err == nil && n >= want
		}
	}
	if !conformance.Poll(target.StepTimeout, blocked(1)) {
		e.Fatalf("GET /block does not wait for the prepared branches")
	}
	conformance.Poll(time.Second, blocked(pool)) // never true if the SDK keeps one of the connections
	kept.status("prepared")
	if target.InDoubt {
		if _, listed := kept.listed(); !listed {
			e.Fatalf("the prepared branch %s/%d is not listed", kept.id, kept.number)
		}
	}
	dropped.expect("rollback", "done")
	kept.expect("commit", "done")
	for range queries {
		if err := <-ended; err != nil {
			e.Fatalf("GET /block: %v", err)
		}
	}
	kept.effects(1)
	dropped.effects(0)
}
