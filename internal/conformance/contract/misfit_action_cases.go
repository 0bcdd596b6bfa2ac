package contract

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/node/rm"
)

// typedActions are the ordinary action and the external one.
var typedActions = []string{"bill", "pay"}

// misfitActionCases are about actions, undos and messages whose payloads may not fit.
var misfitActionCases = []branchCase{
	{name: "a do that fits is reported as checked, and so is its duplicate", run: func(e *env) {
		for _, action := range typedActions {
			for _, members := range fitting {
				var extra []string
				if members == withLongNotes {
					extra = []string{"notes.mood", "notes.more"}
				}
				e.typed(action, members).under(decline).doesWithNotes(extra...)
			}
			in := e.typed(action, complete)
			in.under(refuse).does(true)
			in.under(decline).does(true)
			in.under(refuse).does(true)
			in.does(false)
			in.under(decline).must("undo", rm.Done)
			in.effects(0)
		}
	}},
	{name: "a handler that takes any payload does not decline", needs: []feature{undoes, echoes}, run: func(e *env) {
		in := (&actionEnv{e, &e.suite.target.Action}).invocation(e.echo("1")).under(decline)
		in.must("do", rm.Executed)
		in.under(refuse).must("undo", rm.Done)
		in.effects(0)
	}},
	{name: "a do is checked although an open type has an extra member, which only an undoable action may list", run: func(e *env) {
		for _, action := range typedActions {
			for _, mode := range []string{decline, refuse} {
				e.typed(action, withMood).under(mode).doesWithNotes("notes.mood")
			}
			message := e.typed(action, withMood).under(decline)
			message.afterCommit = true
			message.does(true)
		}
	}},
	{name: "a declined do changes nothing", run: func(e *env) {
		in := e.typed("bill", discounted)
		in.declines("do", "discount")
		in.effects(0)
		in.must("do", rm.Executed)
		in.effects(1)
	}},
	{name: "a decline lists the tokens of the unknown fields", run: func(e *env) {
		for _, action := range typedActions {
			for _, c := range unknownFields {
				e.typed(action, c.members).declines("do", c.tokens...)
			}
			e.typed(action, plain+`,"op":"bill"`).declines("do", "op") // only an operation is chosen by op
			e.typed(action, undecodable).declines("do")
		}
	}},
	{name: "a refusal is stored", run: func(e *env) {
		in := e.typed("bill", discounted)
		e.checkUnknownField(in.under(refuse).must("do", rm.Refused))
		e.checkUnknownField(in.must("do", rm.Refused))
		in.under(refuse).must("undo", rm.Done)
		in.effects(0)
	}},
	{name: "a duplicate is not refused", run: func(e *env) {
		in := e.typed("bill", discounted)
		in.must("do", rm.Executed) // stands for a newer instance whose response was lost
		in.declines("do", "discount")
		if r := in.under(refuse).must("do", rm.Executed); r.header.Get(fieldsHeader) != "checked" {
			e.Fatalf("the duplicate returned %s, without %s: checked", r, fieldsHeader)
		}
		in.effects(1)
	}},
	{name: "without a known header, unknown fields are dropped and reported", run: func(e *env) {
		for _, action := range typedActions {
			for _, mode := range []string{absent, unheardOf} {
				in := e.typed(action, withZip+`,"a b":1`).under(mode)
				in.does(false, "address.zip", "a%20b")
				in.must("undo", rm.Done)
				in.effects(0)
			}
			e.typed(action, numbered(7)).does(false, "extra_000", "extra_001", "extra_002", "extra_003", "extra_004")
			e.typed(action, undecodable).must("do", rm.Refused)
		}
	}},
	{name: "an undo waits for a version that knows its fields", run: func(e *env) {
		for i, action := range typedActions {
			in := e.typed(action, withZip)
			in.result = in.must("do", rm.Executed).Results[0]
			in.declines("undo", "address.zip")
			in.under(refuse).cannotUndo(action, "address.zip")
			in.effects(1 - i) // pay has no effects
			in.must("undo", rm.Done)
			in.effects(0)
		}
	}},
	{name: "an undo does not wait for the fields that its do has dropped", run: func(e *env) {
		for i, action := range typedActions {
			for _, mode := range []string{decline, refuse} {
				in := e.typed(action, withZip+`,"a,b":1`)
				in.result = in.must("do", rm.Executed).Results[0]
				r, _ := in.ignoring("a%2Cb").deliver("undo")
				e.readDecline(r, "undo")
				in.ignoring("a%2Cb", "address", "zip").under(refuse).cannotUndo(action, "address.zip")
				in.effects(1 - i) // pay has no effects
				in.ignoring("gone", "a%2Cb", "address.zip").under(mode).must("undo", rm.Done)
				in.effects(0)
			}
		}
	}},
	{name: "a duplicate undo needs no fitting payload", run: func(e *env) {
		in := e.typed("bill", discounted)
		in.must("do", rm.Executed)
		in.must("undo", rm.Done)
		in.under(refuse).must("undo", rm.Done)
		in.carrying(withoutMarker).under(refuse).must("undo", rm.Done)
		in.effects(0)
	}},
	{name: "an undo without its do needs no fitting payload", run: func(e *env) {
		for _, p := range []Payload{bill(discounted), withoutMarker} {
			in := e.typed("bill", plain)
			in.carrying(p).under(refuse).must("undo", rm.Done)
			in.must("do", rm.Refused)
			in.effects(0)
		}
	}},
	{name: "a declined undo leaves no tombstone", run: func(e *env) {
		in := e.typed("bill", discounted)
		in.declines("undo", "discount")
		in.must("do", rm.Executed)
		in.effects(1)
	}},
	{name: "an undo runs if only its own type can decode the payload", run: func(e *env) {
		for _, action := range typedActions {
			for _, mode := range []string{decline, refuse, absent} {
				for _, older := range []string{`"address":{"city":"Oslo"}`, undecodable} {
					in := e.typed(action, plain)
					in.result = in.must("do", rm.Executed).Results[0]
					in.carrying(bill(older)).under(mode).must("undo", rm.Done)
					in.effects(0)
				}
			}
		}
	}},
	{name: "an undo does not run on a payload that it cannot decode", run: func(e *env) {
		for i, action := range typedActions {
			in := e.typed(action, plain)
			in.result = in.must("do", rm.Executed).Results[0]
			broken := in.carrying(withoutMarker)
			broken.declines("undo")
			broken.under(refuse).cannotUndo()
			broken.cannotUndo()
			in.effects(1 - i) // pay has no effects
			in.must("undo", rm.Done)
			in.effects(0)
		}
	}},
	{name: "a message is not declined for the fields to ignore", run: func(e *env) {
		for i, action := range typedActions {
			in := e.typed(action, withZip+`,"a,b":1`)
			in.afterCommit = true
			in.declines("do", "address.zip", "a%2Cb")
			for _, others := range [][]string{{"address.zip"}, {"a%2Cb", "address", "zip"}} {
				r, _ := in.ignoring(others...).deliver("do")
				e.readDecline(r, "do")
			}
			in.carrying(bill(undecodable)).ignoring("amount").declines("do")
			in.effects(0)
			in.ignoring("gone", "a%2Cb", "address.zip").does(true, "address.zip", "a%2Cb")
			in.effects(1 - i) // pay has no effects
		}
	}},
	{name: "a message without a header is delivered, and its dropped fields are reported", run: func(e *env) {
		in := e.typed("bill", discounted)
		in.afterCommit = true
		in.does(false, "discount")
		in.effects(1)
	}},
	{name: "validation does not judge unknown fields", needs: []feature{validatesBills}, run: func(e *env) {
		in := e.typed("bill", discounted)
		in.afterCommit = true
		broken := in.carrying(bill(undecodable))
		for _, mode := range []string{decline, refuse, absent} {
			in.under(mode).must("validate", rm.Executed)
		}
		broken.declines("validate")
		broken.under(refuse).must("validate", rm.Refused)
		broken.must("validate", rm.Refused)
		in.effects(0)
	}},
	{name: "an unsigned call is rejected, not declined", needs: []feature{signs}, run: func(e *env) {
		for _, action := range typedActions {
			in := e.typed(action, discounted).under(decline)
			in.unsigned = true
			in.denied("do")
			in.denied("undo")
		}
	}},
	{name: "the lines of a batch are judged like single calls", needs: []feature{batches, prepares}, run: func(e *env) {
		b := e.branch(billOperation(discounted))
		declined, message := e.typed("bill", withZip), e.typed("bill", discounted)
		message.afterCommit = true
		lines := e.postBatch(b.under(decline).line("prepare"), declined.under(decline).line("do"), message.ignoring("discount").line("do"))
		for i, token := range []string{"discount", "address.zip"} {
			e.checkTokens(lines[i], "unknown_fields", e.readDecline(lines[i], "a line").Tokens, []string{token})
			if lines[i].header.Get("Connection") != "" {
				e.Fatalf("the line %s has the header Connection", lines[i])
			}
		}
		e.checkStatus(lines[2], "the message's line", http.StatusOK)
		e.checkFields(lines[2], true, "discount")
		b.status("unknown")
		declined.effects(0)
		message.effects(1)
	}},
}

// withoutMarker is a payload that not even the type of an undo can decode.
func withoutMarker(string) json.RawMessage {
	return []byte(`{"marker":["` + secret + `"],` + plain + `}`)
}

// providerCases are about what an external action needs to call a slow provider.
var providerCases = []branchCase{
	{name: "timeouts are registered", run: func(e *env) {
		for action, want := range map[string]time.Duration{"bill": 7 * time.Second, "pay": 35 * time.Second, "add": 0} {
			if got := e.suite.target.Timeouts[action]; got != want {
				e.Fatalf("the action %s is registered with the timeout %s; want %s", action, got, want)
			}
		}
	}},
	{name: "a charge returns its result", run: func(e *env) {
		in := e.typed("pay", complete).under(decline)
		if r := in.must("do", rm.Executed); !conformance.SameJSON(r.Results[0], []byte(`{"marker":"`+in.marker+`"}`)) {
			e.Fatalf("do returned %s; want only the marker", r)
		}
	}},
	{name: "a declined card is final while the provider remembers the idempotency key", run: func(e *env) {
		pay := &actionEnv{e, &Action{Name: "pay", Undo: true}}
		for age, final := range map[time.Duration]bool{0: true, 55 * time.Minute: true, time.Hour + time.Second: false} {
			r := pay.invocationAt(time.Now().Add(-age), bill(`"amount":-1`)).under(decline).must("do", rm.Refused)
			if r.Definite != final || r.Code != "card_declined" {
				e.Fatalf(`in a transaction that is %s old, do returned %s; want the code card_declined, and "refused" to be %t`, age, r, final)
			}
		}
	}},
	{name: "no other refusal is final", run: func(e *env) {
		for _, members := range []string{`"amount":0`, discounted, undecodable} {
			r := e.typed("pay", members).under(refuse).must("do", rm.Refused)
			e.checkText(r, r.Reason)
			if r.Definite {
				e.Fatalf(`do returned %s; want no "refused":true, because an earlier attempt may have charged`, r)
			}
			if (r.Code == unknownField) != (members == discounted) {
				e.Fatalf("do returned %s; want the code %s if and only if a field is unknown", r, unknownField)
			}
		}
	}},
}
