package contract

import (
	"encoding/json"
	"net/http"
	"strings"
)

// unknownFields pairs the members of a bill with the tokens of its unknown fields.
var unknownFields = []struct {
	members string
	tokens  []string
}{
	{discounted, []string{"discount"}},
	{withZip, []string{"address.zip"}},
	{plain + `,"lines":[{"sku":"a"},{"sku":"b","note":1},{"sku":"c","note":2}]`, []string{"lines[].note"}},
	{plain + `,"prices":{"a":{"cents":1},"` + secret + `":{"cents":1,"tax":1},"c":{"cents":1,"tax":2}}`, []string{"prices.*.tax"}},
	{withZip + `,"gift":{"to":{"name":"` + secret + `"}},"notes":{"mood":1}`, []string{"address.zip", "gift"}},
	{plain + `,"a":false,"b":0,"c":"","d":[],"e":{},"f":null`, []string{"a", "b", "c", "d", "e"}},
	{plain + `,"city":"Oslo","address":{"city":"Oslo","amount":1,"op":"bill"}`, []string{"city", "address.amount", "address.op"}},
	{plain + `,"constructor":1,"__proto__":{"a":1},"model_config":1`, []string{"constructor", "__proto__", "model_config"}},
	{plain + `,"a b,c%":1,"é😀":1,"x\r\n\"y":1,"A-z_9.[*]~":1`, []string{"a%20b%2Cc%25", "%C3%A9%F0%9F%98%80", "x%0D%0A%22y", "A-z_9.[*]%7E"}},
	{plain + `,"dis\u0063ount":1,"\u006cines":[]`, []string{"discount"}},
	{plain + `,"` + longName + `é":1,"` + longName + `ü":1`, []string{longName + "%C"}}, // both are cut to the same token
}

// longName is two characters shorter than the longest token.
var longName = strings.Repeat("x", 118)

const withLongNotes = plain + `,"notes":{"text":"t","mood":1,"more":{"deep":[{"deeper":1}]}}`

// fitting holds the members of bills that have no unknown fields.
var fitting = []string{
	plain,
	complete,
	plain + `,"discount":null,"address":{"city":"Oslo","zip":null},"lines":[{"sku":"a","note":null}],"prices":{"a":{"cents":1,"tax":null}}`,
	withLongNotes,
	plain + `,"lines":[],"prices":{"cents":{"cents":1},"a.b":{"cents":1},"*":{"cents":1}},"notes":{}`,
}

// misfitOperationCases are about operations whose payloads may not fit.
var misfitOperationCases = []branchCase{
	{name: "a payload that fits commits", run: func(e *env) {
		for _, mode := range []string{decline, refuse} {
			var bills []Payload
			for _, members := range fitting {
				bills = append(bills, billOperation(members))
			}
			b := e.branch(bills...).under(mode)
			b.conclude(b.expect("prepare", "yes"))
		}
	}},
	{name: "an open type takes any field", needs: []feature{echoes}, run: func(e *env) {
		b := e.branch(e.echo(`{"any":[{"thing":1}]}`)).under(decline)
		b.conclude(b.expect("prepare", "yes"))
	}},
	{name: "a decline changes nothing", run: func(e *env) {
		b := e.branch(e.suite.target.Succeed, billOperation(discounted))
		b.declines("prepare", "discount")
		b.status("unknown")
		b.effects(0)
		b.conclude(b.expect("prepare", "yes"))
	}},
	{name: "a decline lists the tokens of the unknown fields", run: func(e *env) {
		for _, c := range unknownFields {
			e.branch(billOperation(c.members)).declines("prepare", c.tokens...)
		}
	}},
	{name: "a decline names the handler and five fields, and lists a hundred", run: func(e *env) {
		r := e.branch(billOperation(numbered(150))).under(decline).call("prepare")
		body := e.readDecline(r, "prepare")
		e.checkText(r, body.Text, "invalid payload", "bill")
		if named := strings.Count(body.Text, "extra_"); named == 0 || named > 5 || len(body.Tokens) != 100 {
			e.Fatalf("the decline names %d of 150 unknown fields, and lists %d; want 1 to 5, and 100", named, len(body.Tokens))
		}
	}},
	{name: "a decline judges all operations before any runs", run: func(e *env) {
		b := e.branch(e.suite.target.Refuse, billOperation(discounted), billOperation(withZip), billOperation(discounted))
		b.declines("prepare", "discount", "address.zip")
		b.status("unknown")
	}},
	{name: "a payload that cannot be decoded is declined, or refused", run: func(e *env) {
		unknownOperation := func(string) json.RawMessage { return []byte(`{"op":"unheard_of","marker":"m"}`) }
		for _, p := range []Payload{billOperation(undecodable), billOperation(plain + `,"lines":"` + secret + `"`), unknownOperation} {
			b := e.branch(e.suite.target.Succeed, p)
			b.declines("prepare")
			b.status("unknown")
			vote := b.under(refuse).expect("prepare", "no")
			e.checkText(vote, vote.Reason)
			if vote.Code == unknownField {
				e.Fatalf("the vote is %s, but the payload has no unknown field", vote)
			}
			b.conclude(vote)
		}
	}},
	{name: "a refusal is stored, and has a code and a position", run: func(e *env) {
		b := e.branch(billOperation(plain), billOperation(discounted), billOperation(plain))
		vote := b.under(refuse).expect("prepare", "no")
		e.checkUnknownField(vote)
		if at := vote.Position.Index(); at == nil || *at != 1 || vote.Retryable {
			e.Fatalf("the vote is %s; want the position 1, and no retryable", vote)
		}
		e.checkUnknownField(b.expect("prepare", "no"))
		b.status("rolled_back")
		b.conclude(vote)
	}},
	{name: "a one-phase refusal is stored", needs: []feature{onePhase}, run: func(e *env) {
		b := e.branch(billOperation(discounted))
		b.onePhase = true
		b.declines("prepare", "discount")
		e.checkUnknownField(b.under(refuse).expect("prepare", "no"))
		e.checkUnknownField(b.expect("prepare", "no"))
		b.effects(0)
	}},
	// In the next two cases, the attempt without a header stands for a newer instance whose response was lost.
	{name: "a duplicate keeps its yes vote", run: func(e *env) {
		b := e.branch(billOperation(discounted))
		b.expect("prepare", "yes")
		b.declines("prepare", "discount")
		b.conclude(b.under(refuse).expect("prepare", "yes"))
	}},
	{name: "a one-phase duplicate keeps its yes vote", needs: []feature{onePhase}, run: func(e *env) {
		b := e.branch(billOperation(discounted))
		b.onePhase = true
		b.expect("prepare", "yes")
		b.declines("prepare", "discount")
		b.under(refuse).expect("prepare", "yes")
		b.status("committed")
		b.effects(1)
	}},
	{name: "without a known header, unknown fields are dropped", run: func(e *env) {
		for _, mode := range []string{absent, unheardOf} {
			b := e.branch(billOperation(discounted), billOperation(withZip)).under(mode)
			b.conclude(b.expect("prepare", "yes"))
			b = e.branch(billOperation(undecodable)).under(mode)
			b.conclude(b.expect("prepare", "no"))
		}
	}},
	{name: "an unsigned call is rejected, not declined", needs: []feature{signs}, run: func(e *env) {
		b := e.branch(billOperation(discounted)).signed(func(http.Header, string, []byte) {}).under(decline)
		b.denied("prepare")
		if e.suite.target.Execute {
			b.step(0, 1).denied("execute")
		}
	}},
	{name: "a declined execute changes nothing, and its duplicate is not refused", needs: []feature{executes}, run: func(e *env) {
		b := e.branch(billOperation(plain), billOperation(discounted))
		b.step(0, 2).declines("execute", "discount")
		b.execute(2)
		b.step(0, 2).under(refuse).expect("execute", "executed")
		b.conclude(b.under(refuse).expect("prepare", "yes"))
	}},
	{name: "a misfit ends an open branch", needs: []feature{executes}, run: func(e *env) {
		for phase, kind := range map[string]string{"execute": "refused", "prepare": "no"} {
			b := e.branch(billOperation(complete), billOperation(discounted)).under(decline)
			b.execute(1)
			e.checkUnknownField(b.step(1, 2).under(refuse).expect(phase, kind))
			b.conclude(b.under(absent).expect("prepare", "no"))
		}
	}},
}
