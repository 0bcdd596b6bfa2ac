package rmtest

import (
	"bytes"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/rm"
)

func undoes(t *ActionTarget) bool    { return t.Undo }
func validates(t *ActionTarget) bool { return t.Invalid != nil }

// actionCases are the requirements for an action.
var actionCases = []actionCase{
	{name: "do takes effect", run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.effects(0)
		r, attempts := in.deliver("do")
		e.check(r, "do", "executed")
		in.tookEffect(attempts)
	}},
	{name: "a repeated do keeps the promise", run: func(e *actionEnv) { e.repeatDo(func() {}) }},
	{name: "a repeated do keeps the promise after a restart", needs: func(t *ActionTarget) bool { return t.Restart != nil }, run: func(e *actionEnv) {
		e.repeatDo(e.restart)
	}},
	{name: "concurrent dos keep the promise", run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		responses, attempts := in.race(slices.Repeat([]string{"do"}, 8)...)
		for _, r := range responses {
			e.check(r, "a concurrent do", "executed")
		}
		in.tookEffect(attempts)
	}},
	{name: "branches of one transaction are separate", run: func(e *actionEnv) {
		first, second := e.invocation(e.target.Succeed), e.invocation(e.target.Succeed)
		second.id, second.number = first.id, 2
		for _, in := range []invocation{first, second} {
			r, attempts := in.deliver("do")
			e.check(r, "do", "executed")
			in.tookEffect(attempts)
		}
	}},
	{name: "a refused do has no effect", needs: func(t *ActionTarget) bool { return t.Refuse != nil }, run: func(e *actionEnv) {
		in := e.invocation(e.target.Refuse)
		in.must("do", rm.Refused)
		in.must("do", rm.Refused)
		in.effects(0)
		if e.target.Undo {
			in.must("undo", rm.Done)
			in.effects(0)
		}
	}},
	{name: "a malformed call has no effect", run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		payload := in.payloads[0]
		in.payloads = []json.RawMessage{payload[:len(payload)-1]}
		if json.Valid(in.payloads[0]) { // a number
			in.payloads[0] = json.RawMessage("{")
		}
		e.check(in.send("do"), "do with a truncated payload", "indefinite", "refused")
		in.effects(0)
	}},
	{name: "undo compensates once", needs: undoes, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.result = in.must("do", rm.Executed).Results[0]
		for range 2 {
			in.must("undo", rm.Done)
			in.effects(0)
			in.deliver("do") // a late copy, whose response no longer matters
			in.effects(0)
		}
	}},
	{name: "undo does not depend on the result that it is sent", needs: undoes, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.must("do", rm.Executed)
		in.must("undo", rm.Done)
		in.effects(0)
	}},
	{name: "undo before do leaves a tombstone", needs: undoes, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.must("undo", rm.Done)
		in.effects(0)
		e.restart()
		in.must("do", rm.Refused)
		in.effects(0)
	}},
	{name: "concurrent do and undo leave no effect", needs: undoes, run: func(e *actionEnv) {
		for range 5 {
			in := e.invocation(e.target.Succeed)
			responses, _ := in.race("do", "undo", "do", "undo")
			e.check(responses[1], "a concurrent undo", "done")
			e.check(responses[3], "a concurrent undo", "done")
			in.effects(0)
		}
	}},
	{name: "a call below the watermark has no effect", needs: func(t *ActionTarget) bool { return !t.NoForget && !t.AtLeastOnce }, run: func(e *actionEnv) {
		// These ids are much older than those of other cases, whose records must not be forgotten. The
		// watermark is just above them, so that the suite can run again on the same data.
		past := time.Now().Add(-time.Hour)
		done, never := e.invocationAt(past, e.target.Succeed), e.invocationAt(past, e.target.Succeed)
		done.must("do", rm.Executed)
		recent := e.invocation(e.target.Succeed)
		recent.forgotten = floor(past.Add(time.Millisecond))
		recent.must("do", rm.Executed)
		e.check(never.send("do"), "do below the watermark", "indefinite", "refused")
		never.effects(0)
		// Whether or not the record has been deleted by now, a late copy must not take effect.
		for _, interrupt := range []func(){func() {}, e.restart} {
			interrupt()
			if r := done.send("do"); r.Definite {
				e.Fatalf("do below the watermark returned %s, which denies that the action took effect", r)
			}
			done.effects(1)
		}
	}},
	{name: "validation accepts a valid payload and changes nothing", needs: validates, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.afterCommit = true
		in.must("validate", rm.Executed)
		in.must("validate", rm.Executed)
		in.effects(0)
		r, attempts := in.deliver("do")
		e.check(r, "do after validate", "executed")
		in.tookEffect(attempts)
	}},
	{name: "validation refuses an invalid payload with a reason", needs: validates, run: func(e *actionEnv) {
		in := e.invocation(e.target.Invalid)
		in.afterCommit = true
		if r := in.must("validate", rm.Refused); strings.HasPrefix(r.Reason, "status ") {
			e.Fatalf("validate returned %s, which has no reason for the client", r)
		}
		in.effects(0)
	}},
	{name: "unsigned calls are rejected", needs: func(t *ActionTarget) bool { return t.Key != "" }, run: func(e *actionEnv) {
		in := e.invocation(e.target.Succeed)
		in.unsigned = true
		phases := []string{"do"}
		if e.target.Undo {
			phases = append(phases, "undo")
		}
		if validates(e.target) {
			phases = append(phases, "validate")
		}
		for _, phase := range phases {
			if r := in.send(phase); r.status != http.StatusUnauthorized && r.status != http.StatusForbidden {
				e.Fatalf("%s returned %s; want 401 or 403", phase, r)
			}
			in.effects(0)
		}
	}},
}

// repeatDo delivers a do twice, the second time as a new leader would, and calls between in between.
func (e *actionEnv) repeatDo(between func()) {
	e.Helper()
	in := e.invocation(e.target.Succeed)
	first, attempts := in.deliver("do")
	e.check(first, "do", "executed")
	between()
	in.tookEffect(attempts)
	in.term++
	second, more := in.deliver("do")
	e.check(second, "a repeated do", "executed")
	in.tookEffect(attempts + more)
	if !e.target.AtLeastOnce && !bytes.Equal(first.Results[0], second.Results[0]) {
		e.Fatalf("a repeated do returned %s, but the first returned %s", second, first)
	}
}
