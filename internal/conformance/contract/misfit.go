package contract

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/node/rm"
)

// A misfit is a payload that its handler's type cannot decode, or that has an unknown field, which decoding would drop.
// This file has what the cases about misfits share.

const (
	typedDoc = "reference/conformance.md#typed-handlers"

	onMisfitHeader = "Assent-On-Misfit"
	ignoreHeader   = "Assent-Ignore-Fields"
	fieldsHeader   = "Assent-Fields"
	droppedHeader  = "Assent-Dropped-Fields"

	// The values of onMisfitHeader. A participant must treat a value of a later release like an absent header.
	decline, refuse, absent, unheardOf = "decline", "refuse", "", "unheard-of"

	unknownField = "UNKNOWN_FIELD"

	// secret is used for the values and map keys of misfits, which no response may quote.
	secret = "s3cr3t"
)

// Members of a bill, apart from its marker.
const (
	plain       = `"amount":5`
	complete    = plain + `,"address":{"city":"Oslo"},"lines":[{"sku":"a"},{"sku":"b"}],"prices":{"a":{"cents":5}},"notes":{"text":"t"}`
	discounted  = plain + `,"discount":"` + secret + `"`
	withZip     = plain + `,"address":{"city":"Oslo","zip":"` + secret + `"}`
	withMood    = plain + `,"notes":{"text":"t","mood":"` + secret + `","void":null}`
	undecodable = `"amount":"` + secret + `"`
)

var (
	contracts      = feature{"the feature contracts", func(t *Target) bool { return t.Contracts }}
	validatesBills = feature{"validate for the action bill", func(t *Target) bool { return t.URLs["actions/bill/validate"] != "" }}
	batches        = feature{"batch", func(t *Target) bool { return t.URLs["batch"] != "" }}
)

// contractCases returns the cases of the feature contracts.
func (s *Suite) contractCases() []conformance.Case {
	var list []conformance.Case
	add := func(prefix string, basic []feature, cases []branchCase) {
		for _, c := range cases {
			list = append(list, conformance.Case{
				Name: "contracts: " + prefix + c.name, Doc: typedDoc, Skip: s.missing(contracts, slices.Concat(basic, c.needs)),
				Run: func(t *conformance.T) { c.run(&env{T: t, suite: s}) },
			})
		}
	}
	add("operation: ", []feature{prepares}, misfitOperationCases)
	add("action: ", nil, misfitActionCases)
	add("provider: ", nil, providerCases)
	return list
}

// bill returns the payload of an action, with the given members besides the marker.
func bill(members string) Payload {
	return func(marker string) json.RawMessage { return fmt.Appendf(nil, `{"marker":%q,%s}`, marker, members) }
}

// billOperation is like bill, for the operation.
func billOperation(members string) Payload { return bill(`"op":"bill",` + members) }

// typed returns an invocation of the action bill or pay.
func (e *env) typed(action, members string) invocation {
	return (&actionEnv{e, &Action{Name: action, Undo: true}}).invocation(bill(members))
}

// sending returns a copy of the branch whose calls have the header, or lack it if value is empty.
func (b *branch) sending(name, value string) *branch {
	e := *b.env
	e.header = http.Header{}
	maps.Copy(e.header, b.env.header)
	e.header.Del(name)
	if value != "" {
		e.header.Set(name, value)
	}
	return b.with(func(c *branch) { c.env = &e })
}

func (b *branch) under(mode string) *branch { return b.sending(onMisfitHeader, mode) }

func (in invocation) under(mode string) invocation {
	in.branch = in.branch.under(mode)
	return in
}

// ignoring returns a copy of a message or an undo that is to be declined, except for the given tokens.
func (in invocation) ignoring(tokens ...string) invocation {
	in.branch = in.sending(ignoreHeader, strings.Join(tokens, ",")).under(decline)
	return in
}

// carrying returns a copy of the invocation with another payload, as if another version had accepted the first.
func (in invocation) carrying(p Payload) invocation {
	in.branch = in.with(func(b *branch) { b.payloads = []json.RawMessage{p(b.marker)} })
	return in
}

// declines makes a call that must be declined because of exactly the given tokens.
func (b *branch) declines(phase string, tokens ...string) {
	r := b.under(decline).call(phase)
	b.env.checkTokens(r, "unknown_fields", b.env.readDecline(r, phase).Tokens, tokens)
}

func (in invocation) declines(phase string, tokens ...string) {
	r, _ := in.under(decline).deliver(phase)
	in.env.checkTokens(r, "unknown_fields", in.env.readDecline(r, phase).Tokens, tokens)
}

// cannotUndo delivers an undo that must fail with a text about its payload, which names the given fields.
func (in invocation) cannotUndo(fields ...string) {
	r, _ := in.deliver("undo")
	in.env.checkStatus(r, "undo", http.StatusInternalServerError)
	var body misfitBody
	_ = json.Unmarshal([]byte(r.body), &body) // checkText rejects an empty text
	in.env.checkText(r, body.Text, append(fields, "invalid payload")...)
}

// misfitBody is the body of a decline, or of an undo that cannot run.
type misfitBody struct {
	Text   string   `json:"error"`
	Tokens []string `json:"unknown_fields"`
}

func (e *env) readDecline(r response, phase string) (body misfitBody) {
	e.checkStatus(r, phase, http.StatusMisdirectedRequest)
	if json.Unmarshal([]byte(r.body), &body) != nil || body.Tokens == nil {
		e.Fatalf("%s returned %s; want the list unknown_fields, even if it is empty", phase, r)
	}
	e.checkText(r, body.Text)
	return body
}

// checkText checks that a text about a misfit has the given parts, and that its response quotes no value.
func (e *env) checkText(r response, text string, parts ...string) {
	if text == "" || strings.Contains(r.body, secret) {
		e.Fatalf("the response is %s; want a text that explains the misfit, and quotes no value or map key", r)
	}
	for _, part := range parts {
		if !strings.Contains(text, part) {
			e.Fatalf("the response is %s; want a text with %q", r, part)
		}
	}
}

// checkTokens compares lists in any order.
func (e *env) checkTokens(r response, where string, got, want []string) {
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		e.Fatalf("the response %s has %q in %s; want %q", r, got, where, want)
	}
}

// checkUnknownField checks the refusal of the handler bill for the field discount.
func (e *env) checkUnknownField(r response) {
	if r.Code != unknownField {
		e.Fatalf("the refusal is %s; want the code %s", r, unknownField)
	}
	e.checkText(r, r.body, "bill", "discount")
}

// checkFields checks the headers of a successful do.
func (e *env) checkFields(r response, checked bool, dropped ...string) {
	want := ""
	if checked {
		want = "checked"
	}
	if got := r.header.Get(fieldsHeader); got != want {
		e.Fatalf("the response %s has %q in %s; want %q", r, got, fieldsHeader, want)
	}
	e.checkTokens(r, droppedHeader, droppedTokens(r), dropped)
}

func droppedTokens(r response) []string {
	return strings.FieldsFunc(r.header.Get(droppedHeader), func(c rune) bool { return c == ',' })
}

// does delivers a do that must succeed, and checks its headers.
func (in invocation) does(checked bool, dropped ...string) {
	in.env.checkFields(in.must("do", rm.Executed), checked, dropped...)
}

// doesWithNotes delivers a do that must be checked. The type of notes may keep its extra members, or else discard and list them.
func (in invocation) doesWithNotes(extra ...string) {
	r := in.must("do", rm.Executed)
	if len(droppedTokens(r)) == 0 {
		extra = nil
	}
	in.env.checkFields(r, true, extra...)
}

// numbered returns the members of a bill with n unknown fields, whose names begin with "extra_".
func numbered(n int) string {
	members := []byte(plain)
	for i := range n {
		members = fmt.Appendf(members, `,"extra_%03d":1`, i)
	}
	return string(members)
}
