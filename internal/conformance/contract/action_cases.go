package contract

import (
	"bytes"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// actionCases are the requirements for an action.
var actionCases = []actionCase{
	{name: "do takes effect", doc: actionDoc, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.effects(0)
		r, attempts := in.deliver("do")
		e.check(r, "do", "executed")
		in.tookEffect(attempts)
	}},
	{name: "a repeated do keeps the promise", doc: actionDoc, run: func(e *actionEnv) { e.repeatDo(func() {}) }},
	{name: "a repeated do keeps the promise after a restart", doc: actionDoc, needs: []feature{restarts}, run: func(e *actionEnv) {
		e.repeatDo(e.restart)
	}},
	{name: "concurrent dos keep the promise", doc: actionDoc, run: func(e *actionEnv) {
		for range e.target.rounds() {
			in := e.invocation(e.target.Succeed)
			responses, attempts := in.race(slices.Repeat([]string{"do"}, 8)...)
			for _, r := range responses {
				e.check(r, "a concurrent do", "executed")
			}
			in.tookEffect(attempts)
			if e.target.GRPC != nil { // the undo's request is built from whichever result arrives
				e.sameResults("concurrent", responses...)
			}
		}
	}},
	{name: "branches of one transaction are separate", doc: actionDoc, run: func(e *actionEnv) {
		first, second := e.invocation(e.target.Succeed), e.invocation(e.target.Succeed)
		second.id, second.number = first.id, 2
		for _, in := range []invocation{first, second} {
			r, attempts := in.deliver("do")
			e.check(r, "do", "executed")
			in.tookEffect(attempts)
		}
	}},
	{name: "a refused do has no effect", doc: actionDoc, needs: []feature{actionRefuses}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Refuse)
		in.must("do", rm.Refused)
		r := in.must("do", rm.Refused)
		in.effects(0)
		if e.target.GRPC != nil && r.Definite && !in.afterCommit {
			e.Logf("the refusal has assent-refused, so it must be stored under the key, and stand after its cause is gone")
			late := in
			late.branch = in.with(func(b *branch) { b.payloads = []json.RawMessage{e.target.Succeed(in.marker)} })
			e.check(late.try("do"), "a do after a definite refusal", "refused", "indefinite")
			in.effects(0)
		}
		if e.target.Undo {
			in.must("undo", rm.Done)
			in.effects(0)
		}
	}},
	{name: "a malformed call has no effect", doc: actionDoc, needs: []feature{overHTTP}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		payload := in.payloads[0]
		in.payloads = []json.RawMessage{payload[:len(payload)-1]}
		if json.Valid(in.payloads[0]) { // a number
			in.payloads[0] = json.RawMessage("{")
		}
		e.check(in.try("do"), "do with a truncated payload", "indefinite", "refused")
		in.effects(0)
	}},
	{name: "undo compensates once", doc: actionDoc, needs: []feature{compensates}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.result = in.must("do", rm.Executed).Results[0]
		for range 2 {
			in.must("undo", rm.Done)
			in.effects(0)
			in.deliver("do") // a late copy, whose response no longer matters
			in.effects(0)
		}
		if !e.target.Undo { // with a tombstone, another case races the undos
			for range e.target.rounds() {
				e.raceUndos()
			}
		}
	}},
	{name: "undo does not depend on the result that it is sent", doc: tombstoneDoc, needs: []feature{undoes}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.must("do", rm.Executed)
		in.must("undo", rm.Done)
		in.effects(0)
	}},
	{name: "undo before do leaves a tombstone", doc: tombstoneDoc, needs: []feature{undoes}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.must("undo", rm.Done)
		in.effects(0)
		e.restart()
		in.must("do", rm.Refused)
		in.effects(0)
	}},
	{name: "concurrent do and undo leave no effect", doc: tombstoneDoc, needs: []feature{undoes}, run: func(e *actionEnv) {
		for range 5 {
			in := e.invocation(e.target.Succeed)
			responses, _ := in.race("do", "undo", "do", "undo")
			e.check(responses[1], "a concurrent undo", "done")
			e.check(responses[3], "a concurrent undo", "done")
			in.effects(0)
		}
	}},
	{
		name:  "a call below the watermark has no effect",
		doc:   forgetDoc,
		needs: []feature{forgets, atMostOnce},
		alone: true,
		run: func(e *actionEnv) {
			// These ids are much older than those of other cases, whose records must not be forgotten. The
			// watermark is just above them, so that the suite can run again on the same data.
			past := time.Now().Add(-time.Hour)
			done, never := e.invocationAt(past, e.target.Succeed), e.invocationAt(past, e.target.Succeed)
			done.must("do", rm.Executed)
			recent := e.invocation(e.target.Succeed)
			recent.forgotten = floor(past.Add(time.Millisecond))
			recent.must("do", rm.Executed)
			e.check(never.try("do"), "do below the watermark", "indefinite", "refused")
			never.effects(0)
			// Whether or not the record has been deleted by now, a late copy must not take effect.
			for _, interrupt := range []func(){func() {}, e.restart} {
				interrupt()
				if r := done.try("do"); r.Definite {
					e.Fatalf("do below the watermark returned %s, which denies that the action took effect", r)
				}
				done.effects(1)
			}
		},
	},
	{name: "validation accepts a valid payload and changes nothing", doc: validationDoc, needs: []feature{validates}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.afterCommit = true
		in.must("validate", rm.Executed)
		in.must("validate", rm.Executed)
		in.effects(0)
		r, attempts := in.deliver("do")
		e.check(r, "do after validate", "executed")
		in.tookEffect(attempts)
	}},
	{name: "validation refuses an invalid payload with a reason", doc: validationDoc, needs: []feature{validates}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Invalid)
		in.afterCommit = true
		if r := in.must("validate", rm.Refused); strings.HasPrefix(r.Reason, "status ") {
			e.Fatalf("validate returned %s, which has no reason for the client", r)
		}
		in.effects(0)
	}},
	{name: "unsigned calls are rejected", doc: signedDoc, needs: []feature{signs}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.unsigned = true
		phases := []string{"do"}
		if e.target.Undo {
			phases = append(phases, "undo")
		}
		if e.target.Invalid != nil {
			phases = append(phases, "validate")
		}
		for _, phase := range phases {
			in.denied(phase)
			in.effects(0)
		}
		if e.target.hasUndo() && !e.target.Undo { // such an undo is sent only with the result of a do
			signed := in
			signed.unsigned = false
			in.result = signed.must("do", rm.Executed).Results[0]
			in.denied("undo")
			in.effects(1)
		}
	}},
	{name: "a signature covers the action and its headers", doc: signedDoc, needs: []feature{signs, identifies}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		other, changed := in, in
		other.signedFor = "another"
		other.denied("do")
		changed.tamper = func(h http.Header) { h.Del("Assent-Identity") }
		changed.denied("do")
		in.effects(0)
	}},
	{
		name:  "only a do that can be undone must be recent",
		doc:   signedDoc,
		needs: []feature{signs, identifies, undoes},
		run: func(e *actionEnv) {
			in, message := e.invocation(e.target.Succeed), e.invocation(e.target.Succeed)
			old := in
			old.skew = -2 * time.Hour
			old.denied("do")
			in.must("do", rm.Executed)
			old.must("undo", rm.Done)
			in.effects(0)
			message.skew, message.afterCommit = old.skew, true
			message.must("do", rm.Executed)
			message.effects(1)
		},
	},
	{name: "a call for other data has no effect", doc: requestsDoc, needs: []feature{identifies}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.identity = otherIdentity
		r, _ := in.deliver("do")
		e.checkStatus(r, "do", http.StatusMisdirectedRequest)
		in.effects(0)
	}},
	{name: "an action echoes the identity always or never", doc: echoDoc, needs: []feature{identifies}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		responses := []response{in.must("do", rm.Executed)}
		in.result = responses[0].Results[0]
		if e.target.Undo {
			responses = append(responses, in.must("undo", rm.Done))
		}
		if e.target.Invalid != nil {
			responses = append(responses, e.invocation(e.target.Invalid).must("validate", rm.Refused))
		}
		e.checkEchoes(responses...)
	}},
	{name: "a failed do is no refusal", doc: actionDoc, needs: []feature{actionThrows}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Throw)
		e.check(in.try("do"), "do", "indefinite")
		in.effects(0)
	}},
	{
		name:  "a do that hides an SQL error reports what happened",
		doc:   operationsDoc,
		needs: []feature{actionSwallows},
		run: func(e *actionEnv) {
			in := e.invocation(e.target.Swallow)
			if in.try("do").Kind == rm.Executed {
				in.effects(1)
				return
			}
			in.effects(0)
		},
	},
	{name: "a refusal after the commit is not stored", doc: actionDoc, needs: []feature{actionRefuses, messages}, run: func(e *actionEnv) {
		in := e.invocation(e.target.Refuse)
		in.afterCommit = true
		e.check(in.try("do"), "do", "refused", "indefinite")
		in.effects(0)
		in.payloads[0] = e.target.Succeed(in.marker) // stands for the cause of the refusal going away
		in.must("do", rm.Executed)
		in.effects(1)
	}},
}

// repeatDo delivers a do twice, the second time as a new leader would, and calls between in between.
func (e *actionEnv) repeatDo(between func()) {
	in := e.invocation(e.target.Succeed)
	first, attempts := in.deliver("do")
	e.check(first, "do", "executed")
	between()
	in.tookEffect(attempts)
	in.term++
	second, more := in.deliver("do")
	e.check(second, "a repeated do", "executed")
	in.tookEffect(attempts + more)
	e.sameResults("repeated", first, second)
}

// sameResults checks that the copies of one do have returned the same result.
func (e *actionEnv) sameResults(how string, responses ...response) {
	if e.target.GRPC != nil { // a code that is listed in "done" has no result
		responses = slices.DeleteFunc(responses, func(r response) bool { return r.Results[0] == nil })
	}
	for _, r := range responses {
		if first := responses[0]; !e.target.AtLeastOnce && !bytes.Equal(first.Results[0], r.Results[0]) {
			e.Fatalf("a %s do returned %s, but the first returned %s", how, r, first)
		}
	}
}

// raceUndos delivers concurrent copies of one undo.
func (e *actionEnv) raceUndos() {
	in := e.invocation(e.target.Succeed)
	in.result = in.must("do", rm.Executed).Results[0]
	responses, _ := in.race(slices.Repeat([]string{"undo"}, 8)...)
	for _, r := range responses {
		e.check(r, "a concurrent undo", "done")
	}
	in.effects(0)
}
