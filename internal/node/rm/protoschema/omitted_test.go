package protoschema

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	anyType  = `type_name: ".google.protobuf.Any" }`
	timeType = `type_name: ".google.protobuf.Timestamp" }`

	someAny = `{type_url:"example.test/Note" value:"x"}`
	badTime = `{seconds:1700000000000}` // milliseconds
	badData = `{fields{key:"undefined" value{}}}`
)

// chargeWith returns an action whose response has a fourth field. rest ends that field, and may declare more.
func chargeWith(name, rest string, oldNew ...string) wire.Action {
	a := grpctest.Charge(server)
	a.Descriptors = grpctest.Descriptors(append(oldNew, `type_name: "State" }`, `type_name: "State" } field { name: "`+name+`" number: 4 `+rest)...)
	return a
}

// receipt encodes a successful response with further fields. The action must still have the server's own types.
func receipt(t *testing.T, a *wire.Action, fields string) []byte {
	t.Helper()
	m := dynamicpb.NewMessage(testkit.Value(Compile(a))(t).do.Output())
	testkit.NoError(t, prototext.Unmarshal([]byte(`charge_id:"ch_1" success:true `+fields), m))
	return testkit.Value(proto.Marshal(m))(t)
}

func TestUnusedFieldWithoutJSONFormIsLeftOut(t *testing.T) {
	for name, c := range map[string]struct{ field, sent, kept string }{
		"Any":          {anyType, "extra" + someAny, ""},
		"list of Any":  {"label: LABEL_REPEATED " + anyType, "extra" + someAny, ""},
		"optional Any": {"oneof_index: 0 proto3_optional: true " + anyType + `oneof_decl { name: "_extra" }`, "extra" + someAny, ""},
		"nested Any":   {`type_name: "Attachment" }`, "extra{content" + someAny + "}", `,"extra":{}`},
		"map of Any": {`label: LABEL_REPEATED type_name: "ExtraEntry" } nested_type { name: "ExtraEntry" options { map_entry: true }
			field { name: "key" number: 1 type: TYPE_STRING } field { name: "value" number: 2 ` + anyType + `}`, "extra{value" + someAny + "}", ""},
		"Any in oneofs": {"oneof_index: 0 " + anyType + `field { name: "b" number: 5 oneof_index: 1 ` + anyType +
			`field { name: "c" number: 6 oneof_index: 1 type: TYPE_BOOL } oneof_decl { name: "x" } oneof_decl { name: "y" }`, "b" + someAny, `,"c":null`},
		"Timestamp":          {timeType, "extra" + badTime, ""},
		"list of Timestamps": {"label: LABEL_REPEATED " + timeType, "extra{} extra" + badTime, ""},
		"Struct":             {`type_name: ".google.protobuf.Struct" }`, "extra" + badData, ""},
		"nested Timestamp": {
			`type_name: "Order" }`, `extra{order_id:"<7>" placed` + badTime + "}",
			`,"extra":{"order_id":"<7>","cents":"0","items":[],"tags":{},"card":null,"iban":null,"replaces":null}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := chargeWith("extra", c.field)
			sent := receipt(t, &a, c.sent)
			s := accepted(t, &a)
			stored := a.Descriptors
			testkit.NoError(t, accepted(t, &a).Extends(s))
			if !bytes.Equal(stored, a.Descriptors) || bytes.Contains(stored, []byte("protobuf.Any")) {
				t.Errorf("the stored types have an Any, or change when they are registered again: %q", stored)
			}
			r := testkit.Value(s.DoResponse(sent))(t)
			if got, want := strings.ReplaceAll(string(r.Result), " ", ""), strings.TrimSuffix(grpctest.Paid, "}")+c.kept+"}"; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
			undo := testkit.Value(s.UndoRequest([]byte(`{"cents":5}`), r.Result))(t)
			if got := grpctest.RequestJSON("Refund", undo); got != `{"charge_id":"ch_1","amount":"5"}` {
				t.Errorf("the undo gets %s", got)
			}
			if r := testkit.Value(s.UndoResponse(sent))(t); !wire.BodyMatches(r.Body, []string{grpctest.Paid}) {
				t.Errorf("the rules see %s", r.Body)
			}
		})
	}
}

func TestAnyCannotBeUsed(t *testing.T) {
	withAny := func() wire.Action {
		return chargeWith("extra", `type_name: "Order" }`, ".Timestamp", ".Any", `number: 8 type: TYPE_STRING }`, `number: 8 `+anyType)
	}
	for template, want := range map[string]string{
		`{"charge_id":"{result.extra.order_id}"}`: "",
		`{"order":"{payload}"}`:                   "", // a payload cannot set the Any, so the undo misses nothing
		`{"order":"{result.extra}"}`:              "uses shop.v1.Order.placed",
		`{"reason":"{result.extra.placed}"}`:      "uses shop.v1.Order.placed",
		`{"reason":"{payload.placed}"}`:           "uses shop.v1.Order.placed",
		`{"reason":{}}`:                           `no field "reason"`,
	} {
		a := withAny()
		a.UndoRequest = template
		_, err := Accept(&a)
		wantError(t, template, err, want)
	}
	a := withAny()
	_, err := accepted(t, &a).Request([]byte(`{"placed":{}}`))
	wantError(t, "a payload", err, `unknown field "placed"`)
	a = withAny()
	a.RefusedBodies = []string{`{"extra":{"placed":{}}}`}
	_, err = Accept(&a)
	wantError(t, "a description", err, "google.protobuf.Any")
}

func TestRequiredAnyIsKeptAsBytes(t *testing.T) {
	a := wire.Action{Name: "attach", DoURL: server + grpctest.Service + "Attach"}
	a.Descriptors = grpctest.Descriptors(`"proto3"`, `"proto2"`, "proto3_optional: true", "", anyType, "label: LABEL_REQUIRED "+anyType)
	for payload, want := range map[string]string{`{}`: "required", `{"content":"CgF4"}`: ""} {
		_, err := accepted(t, &a).Request([]byte(payload))
		wantError(t, payload, err, want)
	}
}

func TestLongRunningOperationIsRejected(t *testing.T) {
	// Version 0.11.0 accepted a copy of the type without its Any fields.
	for field, want := range map[string]string{anyType: "may fail after", "type: TYPE_BOOL }": ""} {
		a := chargeWith("metadata", field, "shop.v1", "google.longrunning", "Receipt", "Operation")
		a.DoURL, a.UndoURL, a.UndoRequest = server+"/google.longrunning.PaymentService/Charge", "", ""
		_, err := Accept(&a)
		wantError(t, field, err, want)
	}
}

func TestUsedValueWithoutJSONFormLeavesNoResult(t *testing.T) {
	for _, c := range []struct{ template, refusal, want string }{
		{`{"reason":"{result.extra.order_id}"}`, `{"extra":{"cents":"1"}}`, ""},
		{`{"order":"{payload}"}`, `{"extra":null}`, ""},
		{`{"order":"{result.extra}"}`, `{"success":false}`, "out of range"},
		{`{"amount":"{result.extra.placed.seconds}"}`, `{"success":false}`, "out of range"},
		{`{}`, `{"extra":{"placed":null}}`, "out of range"},
	} {
		a := chargeWith("extra", `type_name: "Order" }`)
		a.UndoRequest, a.RefusedBodies = c.template, []string{c.refusal}
		sent := receipt(t, &a, "extra{placed"+badTime+"}")
		r, err := accepted(t, &a).DoResponse(sent)
		wantError(t, c.template+c.refusal, err, c.want)
		if (r.Result == nil) != (err != nil) || (r.Body == nil) != strings.Contains(c.refusal, "placed") {
			t.Errorf("%v: got the result %s and the body %s", c, r.Result, r.Body)
		}
	}
}

func TestErrorWithoutJSONFormIsStillAnError(t *testing.T) {
	for field, value := range map[string]string{
		anyType:                                  someAny,
		`type_name: "Attachment" }`:              "{content" + someAny + "}",
		`type_name: ".google.protobuf.Struct" }`: badData,
	} {
		a := chargeWith("error", field)
		failed, succeeded := receipt(t, &a, "error"+value), receipt(t, &a, "")
		s := accepted(t, &a)
		r, err := s.UndoResponse(failed)
		if text := strings.ReplaceAll(string(r.Body), " ", ""); err != nil || r.NoError ||
			!strings.Contains(text, `"error":"`) && !strings.Contains(text, `"error":{"`) {
			t.Errorf("%s: the rules see %s, %v", field, r.Body, err)
		}
		if r, err := s.UndoResponse(succeeded); err != nil || !r.NoError {
			t.Errorf("%s: without an error, the rules see %s, %v", field, r.Body, err)
		}
	}
}

func TestUnusableResponseKeepsTheCodeOfItsRefusal(t *testing.T) {
	for name, want := range map[string]string{"code": "NO_FUNDS", "note": ""} {
		a := chargeWith(name, "type: TYPE_STRING }")
		const invalidChargeID = "\x0a\x01\xff"
		sent := append(receipt(t, &a, name+`:"NO_FUNDS"`), invalidChargeID...)
		r, err := accepted(t, &a).DoResponse(sent)
		if err == nil || r.Result != nil || !wire.BodyMatches(r.Body, []string{`{"success":true,"` + name + `":"` + want + `"}`}) {
			t.Errorf("%s: the rules see %s, and the error is %v", name, r.Body, err)
		}
	}
}
