package contract

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/node/rm"
)

// handlerCases check how a participant deals with unusual payloads, and with work that fails or is slow.
var handlerCases = []branchCase{
	{name: "the digest covers a payload as it is spelled", doc: requestsDoc, needs: []feature{echoes}, run: func(e *env) {
		// Decoding and encoding this again changes its bytes, and parts of it look like the enclosing call.
		const data = `{"z":1.50,"a":1E3,"2":-0.0,"1":"\u00e9\/<&>é","payload":{"operations":[{"payload":"}]"}]},"b":"\\","c":"\"} ,{"}`
		b := e.branch(e.echo(data), e.echo(data))
		b.expect("prepare", "yes")
		b.expect("commit", "done")
		b.effects(2)
	}},
	{name: "huge integers keep their digits", doc: operationsDoc, needs: []feature{echoes}, run: func(e *env) {
		e.echoes(`[9007199254740993,-9223372036854775809,123456789012345678901234567890,0.1]`)
	}},
	{name: "escapes and non-ASCII text keep their meaning", doc: operationsDoc, needs: []feature{echoes}, run: func(e *env) {
		e.echoes(`["żółć 漢字 😀","\ud83d\ude00","\u0000\n\t\u2028","'; $1 %s \\ \"",{"ü":null}]`)
	}},
	{name: "a large prepare gets a vote", doc: limitsDoc, needs: []feature{echoes}, run: func(e *env) {
		// The call exceeds the default limits of most web frameworks, and its results exceed that of a response.
		large := e.echo(`"` + strings.Repeat("x", 48<<10) + `"`)
		b := e.branch(slices.Repeat([]Payload{large}, 64)...)
		vote := b.expect("prepare", "yes", "no")
		if vote.Kind == rm.Yes {
			for _, yes := range []response{vote, b.expect("prepare", "yes")} {
				if len(yes.Results) == 0 && !yes.ResultsOmitted {
					e.Fatalf("the vote has neither results nor results_omitted: %s", yes)
				}
			}
		}
		b.conclude(vote)
	}},
	{name: "an invalid payload gets a no vote", doc: operationsDoc, needs: []feature{hasInvalid}, run: func(e *env) {
		for _, invalid := range e.suite.target.Invalid {
			b := e.branch(e.suite.target.Succeed, func(string) json.RawMessage { return invalid })
			b.conclude(b.expect("prepare", "no"))
		}
	}},
	{name: "a failure is not a vote", doc: prepareDoc, needs: []feature{throws}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed, e.suite.target.Throw)
		b.expect("prepare", "indefinite")
		b.status("unknown")
		b.conclude(b.expect("prepare", "indefinite"))
	}},
	{name: "a violated constraint gets a final no vote", doc: operationsDoc, needs: []feature{violates}, run: func(e *env) {
		e.refuses(e.suite.target.Violate, false)
	}},
	{name: "a conflict gets a retryable no vote", doc: conflictsDoc, needs: []feature{conflicts}, run: func(e *env) {
		e.refuses(e.suite.target.Conflict, true)
	}},
	{name: "a hidden SQL error does not lose a yes vote", doc: operationsDoc, needs: []feature{swallows}, run: func(e *env) {
		e.staysAtomic(e.suite.target.Swallow)
	}},
	{name: "an operation cannot commit by itself", doc: operationsDoc, needs: []feature{commits}, run: func(e *env) {
		e.staysAtomic(e.suite.target.Commit)
	}},
	{name: "work continues when the coordinator hangs up", doc: operationsDoc, needs: []feature{slow}, run: func(e *env) {
		const work, patience = time.Second, 400 * time.Millisecond
		b := e.branch(e.slow(work))
		var a response
		conformance.Poll(e.suite.target.StepTimeout, func() bool {
			a = e.postWithin(patience, "prepare", 0, b.body("prepare"), b.key("prepare"))
			return a.kind() != "indefinite"
		})
		e.check(a, "the last of many attempts that were each shorter than the work", "yes")
		b.conclude(a)
	}},
	{name: "a rollback during slow work is final", doc: retriesDoc, needs: []feature{slow}, run: func(e *env) {
		const work = 600 * time.Millisecond
		b := e.branch(e.slow(work))
		var prepare sync.WaitGroup
		defer prepare.Wait()
		prepare.Go(func() { b.call("prepare") })
		time.Sleep(work / 2) // the case holds wherever the rollback arrives, but the middle is the hard part
		b.expect("rollback", "done")
		prepare.Wait()
		b.expect("prepare", "no")
		b.status("rolled_back")
		b.effects(0)
	}},
	{name: "a commit is served while slow work fills the pool", doc: operationsDoc, needs: []feature{slow}, alone: true, run: func(e *env) {
		// On a busy machine, the commit may be late for other reasons. It gets more time before the case fails.
		for _, work := range []time.Duration{time.Second, 4 * time.Second} {
			if e.commitOvertakes(work) {
				return
			}
		}
		e.Fatalf("the commit waited for slow prepares to finish. If they were waiting for its rows, neither would ever finish")
	}},
}

func (e *env) echo(data string) Payload {
	return func(marker string) json.RawMessage { return e.suite.target.Echo(marker, data) }
}

func (e *env) slow(d time.Duration) Payload {
	return func(marker string) json.RawMessage { return e.suite.target.Slow(marker, d) }
}

// conclude ends the branch as the coordinator would after the given response to its prepare, and checks its effects.
func (b *branch) conclude(vote response) {
	if vote.kind() == "yes" {
		b.expect("commit", "done")
		b.effects(len(b.payloads))
		return
	}
	b.expect("rollback", "done")
	b.effects(0)
}

// echoes checks that data survives the way to the handler and back, and its storage as a result.
func (e *env) echoes(data string) {
	b := e.branch(e.echo(data))
	for range 2 {
		a := b.expect("prepare", "yes")
		if len(a.Results) != 1 || !conformance.SameJSON(a.Results[0], b.payloads[0]) {
			e.Fatalf("the results are %s; want the payload, %s", compact(a.Results), b.payloads[0])
		}
		b.conclude(a)
	}
}

// refuses checks that a payload gets a no vote with the given advice, also when the vote is repeated.
func (e *env) refuses(p Payload, retryable bool) {
	b := e.branch(e.suite.target.Succeed, p)
	for range 2 {
		if a := b.expect("prepare", "no"); a.Retryable != retryable {
			e.Fatalf("prepare returned %s; want retryable to be %t", a, retryable)
		}
	}
	b.status("rolled_back")
	b.expect("rollback", "done")
	b.effects(0)
}

// staysAtomic checks that a misbehaving payload takes effect if and only if its branch commits.
func (e *env) staysAtomic(p Payload) {
	b := e.branch(p)
	a := b.try("prepare")
	b.count("effects", e.suite.target.Effects, 0)
	b.conclude(a)
	if e.suite.target.OnePhase {
		b = e.branch(p)
		b.onePhase = true
		b.conclude(b.try("prepare"))
	}
}

// commitOvertakes sends more slow prepares than the pool has connections, and then commits another branch. It
// reports whether the commit was served before any of them had finished.
func (e *env) commitOvertakes(work time.Duration) bool {
	const prepares = 16 // the documented size of the pool is 10
	b := e.branch(e.suite.target.Succeed)
	b.expect("prepare", "yes")
	var (
		running  sync.WaitGroup
		finished atomic.Bool
		others   []*branch
	)
	defer running.Wait()
	began := time.Now() // no prepare can finish sooner than work after this
	for range prepares {
		other := e.branch(e.slow(work))
		others = append(others, other)
		running.Go(func() {
			if e.post("prepare", 0, other.body("prepare"), other.key("prepare")).status != http.StatusServiceUnavailable {
				finished.Store(true)
			}
		})
	}
	time.Sleep(work / 3) // nothing tells the suite that the pool is full
	b.expect("commit", "done")
	// A commit that waited for a connection may still respond just before the prepare that released it.
	overtook := !finished.Load() && time.Since(began) < work
	took := time.Since(began)
	running.Wait()
	for _, other := range others {
		other.expect("rollback", "done")
	}
	b.effects(1)
	e.Logf("%d prepares of %s each were sent, and a commit was acknowledged %s later", prepares, work, took.Round(time.Millisecond))
	return overtook
}
