package contract

import (
	"context"
	"net/http"
	"strings"
)

const otherIdentity = "0123456789abcdef0123456789abcdef"

// fenceCases check which calls may reach the participant's data, and that its processes share that data.
var fenceCases = []branchCase{
	{name: "calls for other data are rejected", doc: requestsDoc, needs: []feature{identifies}, run: func(e *env) {
		e.rejectsEach(http.StatusMisdirectedRequest, func(b *branch) { b.identity = otherIdentity })
	}},
	{name: "the identity is echoed always or never", doc: echoDoc, needs: []feature{identifies}, run: func(e *env) {
		c, r := e.branch(e.suite.target.Succeed), e.branch(e.suite.target.Succeed)
		e.checkEchoes(c.expect("prepare", "yes"), c.expect("commit", "done"), r.expect("rollback", "done"), r.expect("prepare", "no"))
	}},
	{name: "calls of another cluster are rejected", doc: featuresDoc, needs: []feature{oneCluster}, run: func(e *env) {
		e.rejectsEach(http.StatusMisdirectedRequest, func(b *branch) { b.cluster = strings.Repeat("d", 32) })
	}},
	{name: "an older incarnation is rejected, also after a restart", doc: staleDoc, needs: []feature{incarnations}, run: func(e *env) {
		older := func(b *branch) { b.token = tokenOf(e.suite.incarnation-1, 9) }
		e.rejectsEach(http.StatusPreconditionFailed, older)
		b := e.branch(e.suite.target.Succeed).with(older)
		var first response // any other call would tell the new process the incarnation
		e.restartThen(func() { first = b.call("prepare") })
		e.checkStatus(first, "the first prepare after a restart", http.StatusPreconditionFailed)
	}},
	{name: "a newer incarnation replaces the older", doc: staleDoc, needs: []feature{incarnations}, alone: true, run: func(e *env) {
		before, late := e.branch(e.suite.target.Succeed), e.branch(e.suite.target.Succeed)
		before.expect("prepare", "yes")
		e.suite.incarnation++
		before.token = e.suite.token(1)
		before.expect("commit", "done")
		before.effects(1)
		late.expectStatus("prepare", http.StatusPreconditionFailed)
		late.effects(0)
	}},
	{name: "a second copy finishes the branches of the first", doc: instancesDoc, needs: []feature{copies}, run: func(e *env) {
		second := e.second()
		c, r := e.branch(e.suite.target.Succeed), e.branch(e.suite.target.Succeed)
		c.expect("prepare", "yes")
		r.expect("prepare", "yes")
		c.with(second).status("prepared")
		c.with(second).expect("prepare", "yes")
		c.with(second).expect("commit", "done")
		r.with(second).expect("rollback", "done")
		c.expect("commit", "done")
		r.expect("prepare", "no") // not from a cache
		c.effects(1)
		r.effects(0)
	}},
	{name: "duplicates at two copies execute once", doc: instancesDoc, needs: []feature{copies}, run: func(e *env) {
		const each = 4
		second := e.second()
		for range 3 {
			b := e.branch(e.suite.target.Succeed)
			for _, step := range [][2]string{{"prepare", "yes"}, {"commit", "done"}} {
				phase, want := step[0], step[1]
				other := make(chan map[string]int, 1)
				go func() { other <- b.with(second).concurrently(each, phase) }()
				if here, there := b.concurrently(each, phase), <-other; here[want]+there[want] != 2*each {
					e.Fatalf("concurrent %s calls returned %v at one copy and %v at the other; want all %q", phase, here, there, want)
				}
			}
			b.effects(1)
		}
	}},
}

// checkEchoes checks that all of the responses echo the identity, or none. The echo is optional, but a coordinator that
// has seen it requires it.
func (e *env) checkEchoes(responses ...response) {
	for _, a := range responses {
		switch {
		case a.identity != "" && a.identity != e.suite.target.Identity:
			e.Fatalf("the response %s echoes the identity %q, want %q", a, a.identity, e.suite.target.Identity)
		case a.identity != responses[0].identity:
			e.Fatalf("only one of the responses %s and %s echoes the identity", responses[0], a)
		}
	}
}

// rejectsEach checks that every call that change has altered gets the given status and changes nothing.
func (e *env) rejectsEach(status int, change func(*branch)) {
	prepared, unknown := e.branch(e.suite.target.Succeed), e.branch(e.suite.target.Succeed)
	prepared.expect("prepare", "yes") // from now on, the participant knows the right cluster and incarnation
	prepared.with(change).expectStatus("commit", status)
	prepared.with(change).expectStatus("rollback", status)
	prepared.status("prepared")
	prepared.expect("commit", "done")
	prepared.effects(1)
	unknown.with(change).expectStatus("prepare", status)
	unknown.status("unknown")
	unknown.effects(0)
}

// second returns a change that sends a branch's calls to a second copy of the participant.
func (e *env) second() func(*branch) {
	ctx, cancel := context.WithTimeout(context.Background(), 6*e.suite.target.StepTimeout)
	defer cancel()
	urls, err := e.suite.target.Copy(ctx)
	if err != nil {
		e.Fatalf("start a second copy: %v", err)
	}
	return func(b *branch) { b.env = &env{T: e.T, suite: e.suite, urls: urls} }
}
