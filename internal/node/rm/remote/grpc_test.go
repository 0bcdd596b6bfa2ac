package remote

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/protoschema"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
)

// payer calls the action of grpctest.Charge.
type payer struct {
	*Transport
	rm.Action
	t *testing.T
}

func newPayer(t *testing.T, cfg Config, server string) *payer {
	t.Helper()
	a := grpctest.Charge(server)
	schema, err := protoschema.Accept(&a)
	p := &payer{New(cfg), rm.Action{
		DoURL: a.DoURL, UndoURL: a.UndoURL, Timeout: deadline, Schema: func() (*protoschema.Schema, error) { return schema, err },
	}, t}
	t.Cleanup(p.Close)
	return p
}

func payment(phase rm.Phase) *rm.Call {
	c := act(phase)
	c.Operations, c.Result = [][]byte{[]byte(`{"cents":5}`)}, []byte(grpctest.Paid)
	return c
}

func (p *payer) send(c *rm.Call) rm.Result {
	return checkCause(p.t, p.sendCall(queue.NewAttempt(p.Timeout), c, &rm.Endpoint{Actions: map[string]rm.Action{c.Action: p.Action}}))
}

func (p *payer) mustCharge(t *testing.T) {
	t.Helper()
	if r := p.send(payment(rm.Do)); r.Kind != rm.Executed || string(r.Results[0]) != grpctest.Paid {
		t.Errorf("got %+v, want a charge", r)
	}
}

// serveGRPC returns the server's address.
func serveGRPC(t *testing.T, handle grpctest.Handler, options ...grpc.ServerOption) string {
	t.Helper()
	l := porttest.Listen(t)
	grpctest.Serve(t, l, handle, options...)
	return l.Addr().String()
}

func returning(response string, err error) grpctest.Handler {
	return func(context.Context, string, string) (string, error) { return response, err }
}

// serveHTTP2 stands in for a reverse proxy, and returns its address.
func serveHTTP2(t *testing.T, h http.HandlerFunc) string {
	t.Helper()
	s := porttest.NewUnstartedServer(t, h)
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestGRPCCallsCarryTheHeadersOfAnAction(t *testing.T) {
	calls := make(chan string, 1)
	p := newPayer(t, Config{}, "grpc://"+serveGRPC(t, func(ctx context.Context, method, request string) (string, error) {
		md, _ := metadata.FromIncomingContext(ctx)
		_, hasDeadline := ctx.Deadline()
		calls <- fmt.Sprint(method, request, md["idempotency-key"], md["traceparent"], md["assent-service"], hasDeadline)
		return grpctest.Paid, nil
	}))
	for phase, request := range map[rm.Phase]string{rm.Do: `Charge{"cents":"5"}`, rm.Undo: `Refund{"charge_id":"ch_1","amount":"5"}`} {
		c := payment(phase)
		c.TraceParent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
		if r := p.send(c); r.Kind == rm.Indefinite || !r.Responded {
			t.Fatalf("%+v", r)
		}
		if got, want := <-calls, fmt.Sprintf("%s[%s/2/%s] [%s] [ledger] false", request, c.Txn, phase, c.TraceParent); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestGRPCStatusCodes(t *testing.T) {
	for _, code := range []codes.Code{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 200, 400, 422} {
		p := newPayer(t, Config{}, "grpc://"+serveGRPC(t, returning("", status.Error(code, "card 4242"))))
		p.Refused, p.Done, p.Undone = []int{9, 400}, []int{6}, []int{5}
		do, undo := p.send(payment(rm.Do)), p.send(payment(rm.Undo))
		wantDo := map[codes.Code]rm.Kind{3: rm.Refused, 9: rm.Refused, 400: rm.Refused, 6: rm.Executed}[code]
		wantCode := map[codes.Code]string{3: "INVALID_ARGUMENT", 9: "FAILED_PRECONDITION", 400: "400"}[code]
		if do.Kind != wantDo || do.Code != wantCode || do.Definite || (undo.Kind != rm.Indefinite) != (code == 5) {
			t.Errorf("code %d: do %+v, undo %+v", code, do, undo)
		}
		wantCause := map[codes.Code]failure.Cause{7: failure.SignatureRefused, 16: failure.SignatureRefused, 8: failure.RateLimited}[code]
		for _, r := range []rm.Result{do, undo} {
			if !r.Responded || r.Undelivered || (r.Cause == failure.RateLimited) != (code == 8) || r.Cause.Public() != wantCause {
				t.Errorf("code %d: %+v", code, r)
			}
		}
		if strings.Contains(do.Reason, wire.CodeUnlisted) != slices.Contains([]codes.Code{5, 10, 11, 200, 422}, code) {
			t.Errorf("code %d: the reason is %q", code, do.Reason)
		}
		if code == 12 && (!strings.Contains(do.Reason, p.DoURL) || wire.Redact(do.Reason) != "gRPC status 12 (UNIMPLEMENTED) (details withheld)") {
			t.Errorf("the reason is %q, and %q without data", do.Reason, wire.Redact(do.Reason))
		}
	}
}

func TestGRPCRefusalKeepsItsDetails(t *testing.T) {
	p := newPayer(t, Config{}, "grpc://"+serveGRPC(t, func(ctx context.Context, _, _ string) (string, error) {
		_ = grpc.SetTrailer(ctx, metadata.Pairs("assent-refused", "true"))
		s, _ := status.New(codes.InvalidArgument, "no funds").WithDetails(
			&errdetails.ErrorInfo{Reason: "NO_FUNDS"}, &errdetails.RetryInfo{RetryDelay: durationpb.New(time.Minute)})
		return "", s.Err()
	}))
	if r := p.send(payment(rm.Do)); !r.Definite || r.Code != "NO_FUNDS" || r.Reason != "no funds" {
		t.Errorf("do: %+v", r)
	}
	if r := p.send(payment(rm.Undo)); r.Kind != rm.Indefinite || r.Definite || r.RetryAfter != time.Minute {
		t.Errorf("undo: %+v", r)
	}
}

func TestGRPCResponsesFollowTheRulesForBodies(t *testing.T) {
	sized := func(mib int) string { return `{"success":true,"charge_id":"` + strings.Repeat("x", mib<<20) + `"}` }
	for _, c := range []struct {
		response string
		kind     rm.Kind
		reason   string
	}{
		{`{}`, rm.Indefinite, `gRPC status 0 (OK): its member "success"`}, // the wire omits that field
		{`{"state":"DECLINED"}`, rm.Refused, "gRPC status 0"},
		{sized(1), rm.Executed, "over the limit"},
		{sized(4), rm.Indefinite, "over the limit"},
	} {
		p := newPayer(t, Config{}, "grpc://"+serveGRPC(t, returning(c.response, nil)))
		p.RefusedBodies = []string{`{"state":"DECLINED"}`}
		r := p.send(payment(rm.Do))
		if r.Kind != c.kind || !strings.Contains(r.Reason, c.reason) || r.Unusable != (c.kind == rm.Executed) || r.Cause == failure.RateLimited || r.Undelivered {
			t.Errorf("%.50s: %+v", c.response, r)
		}
	}
}

func TestUnusableGRPCResponseCanStillReportAFailure(t *testing.T) {
	const success, declined, badText, cutOff = "\x10\x01", "\x18\x01", "\x0a\x01\xff", "\x0a\x05x"
	large := string(protowire.AppendString([]byte{0x0a}, strings.Repeat("x", 1<<20)))
	a := grpctest.Charge("grpc://payment.invalid")
	a.RefusedBodies = []string{`{"state":"DECLINED"}`}
	schema, err := protoschema.Accept(&a)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, response string
		anyBody        bool
		do, undo       rm.Kind
	}{
		{"large success", large + success, false, rm.Executed, rm.Done},
		{"large failure", large, false, rm.Indefinite, rm.Indefinite},
		{"large refusal", large + success + declined, false, rm.Refused, rm.Done},
		{"success with invalid text", badText + success, false, rm.Executed, rm.Done},
		{"failure with invalid text", badText, false, rm.Indefinite, rm.Indefinite},
		{"refusal with invalid text", declined + badText, false, rm.Refused, rm.Indefinite},
		{"malformed", success + cutOff, false, rm.Indefinite, rm.Indefinite},
		{"malformed with any_body", success + cutOff, true, rm.Indefinite, rm.Done}, // only the do has a description
	} {
		action := &rm.Action{
			RefusedBodies: a.RefusedBodies, AnyBody: c.anyBody, Schema: func() (*protoschema.Schema, error) { return schema, nil },
		}
		do, undo := readMessage([]byte(c.response), rm.Do, action, schema, nil), readMessage([]byte(c.response), rm.Undo, action, schema, nil)
		if do.Kind != c.do || undo.Kind != c.undo || do.Unusable != (c.do == rm.Executed) {
			t.Errorf("%s: the do is %.200s, and the undo is %.200s", c.name, told(do), told(undo))
		}
	}
}

func TestLargeGRPCResponseIsReadByItsNestedDescription(t *testing.T) {
	const success = "\x10\x01"
	field := func(number protowire.Number, value string) string {
		return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
	}
	a := grpctest.Charge("grpc://payment.invalid")
	a.Descriptors = grpctest.Descriptors(`type_name: "State" }`, `type_name: "State" } field { name: "order" number: 4 type_name: "Placed" }
		nested_type { name: "Placed" field { name: "status" number: 1 type: TYPE_STRING } field { name: "pdf" number: 2 type: TYPE_BYTES } }`)
	created, declined := []string{`{"order":{"status":"CREATED"}}`}, []string{`{"order":{"status":"DECLINED"}}`}
	for _, c := range []struct {
		status        string
		done, refused []string
		want          rm.Kind
	}{
		{"CREATED", nil, declined, rm.Executed},
		{"CREATED", created, nil, rm.Executed},
		{"DECLINED", nil, declined, rm.Refused},
		{"DECLINED", created, nil, rm.Indefinite},
	} {
		a.DoneBodies, a.RefusedBodies = c.done, c.refused
		schema, err := protoschema.Accept(&a)
		if err != nil {
			t.Fatal(err)
		}
		action := &rm.Action{DoneBodies: c.done, RefusedBodies: c.refused, Schema: func() (*protoschema.Schema, error) { return schema, nil }}
		response := success + field(4, field(1, c.status)+field(2, strings.Repeat("x", 1200<<10)))
		do := readMessage([]byte(response), rm.Do, action, schema, nil)
		if do.Kind != c.want || do.Unusable != (c.want == rm.Executed) || len(do.Reason) > rm.MaxReasonBytes {
			t.Errorf("%v: the do is %.200s", c, told(do))
		}
	}
}

func TestUnusableGRPCSuccessEndsWhateverItsType(t *testing.T) {
	field := func(number protowire.Number, value string) string {
		return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
	}
	member := func(name, value string) string { return field(1, field(1, name)+field(2, value)) } // of a Struct
	const isFalse, isTrue, isNaN = "\x20\x00", "\x20\x01", "\x11\x00\x00\x00\x00\x00\x00\xf8\x7f"
	large := field(3, strings.Repeat("x", 1<<20))
	oneof := []string{
		`"success" number: 2 type: TYPE_BOOL }`, `"success" number: 2 type_name: "Order" oneof_index: 0 }`,
		`"state" number: 3 type_name: "State" }`, `"error" number: 3 type_name: "Order" oneof_index: 0 } oneof_decl { name: "result" }`,
	}
	flagValue := []string{`"success" number: 2 type: TYPE_BOOL`, `"success" number: 2 type_name: ".google.protobuf.Value"`}
	object := []string{`output_type: "Receipt"`, `output_type: ".google.protobuf.Struct"`}
	value := []string{`output_type: "Receipt"`, `output_type: ".google.protobuf.Value"`}
	for _, c := range []struct {
		name      string
		types     []string
		response  string
		succeeded bool
	}{
		{"large receipt", oneof, field(2, large), true},
		{"receipt with invalid text", oneof, field(2, field(1, "\xff")), true},
		{"error with invalid text", oneof, field(3, field(1, "\xff")), false},
		{"false in a Value", flagValue, field(1, "\xff") + field(2, isFalse), false},
		{"large Struct", object, member("pdf", large) + member("ok", isTrue), true},
		{"Struct with a large receipt", object, member("success", large), true},
		{"Struct with a NaN", object, member("score", isNaN), true},
		{"failure in a large Struct", object, member("pdf", large) + member("ok", isFalse), false},
		{"failed status in a large Struct", object, member("pdf", large) + member("Status", field(3, "failed")), false},
		{"good status in a large Struct", object, member("pdf", large) + member("status", field(3, "paid")), true},
		{"large error in a Struct", object, member("error", large), false},
		{"large string", value, large, true},
		{"large object", value, field(5, member("pdf", large)), true},
		{"failure in a large object", value, field(5, member("pdf", large)+member("ok", isFalse)), false},
		{"truncated Struct", object, member("ok", isFalse)[:8], false},
		{"truncated object", value, field(5, member("ok", isFalse))[:10], false},
	} {
		a := grpctest.Charge("grpc://payment.invalid")
		a.Descriptors, a.UndoRequest = grpctest.Descriptors(c.types...), `{"amount":"{payload.cents}"}`
		schema, err := protoschema.Accept(&a)
		if err != nil {
			t.Fatal(err)
		}
		action := &rm.Action{Schema: func() (*protoschema.Schema, error) { return schema, nil }}
		do, undo := readMessage([]byte(c.response), rm.Do, action, schema, nil), readMessage([]byte(c.response), rm.Undo, action, schema, nil)
		wantDo, wantUndo := rm.Indefinite, rm.Indefinite
		if c.succeeded {
			wantDo, wantUndo = rm.Executed, rm.Done
		}
		if do.Kind != wantDo || undo.Kind != wantUndo || do.Unusable != c.succeeded {
			t.Errorf("%s: the do is %.200s, and the undo is %.200s", c.name, told(do), told(undo))
		}
		if strings.Contains(do.Reason, "any_body") && !strings.Contains(do.Reason, "hides real errors") {
			t.Errorf("%s: the advice would make every failure a success, without a warning: %s", c.name, do.Reason)
		}
	}
}

func TestGRPCErrorFieldWithItsZeroValueIsNoError(t *testing.T) {
	const success = "\x10\x01"
	for _, c := range []struct{ field, zero, other, stored string }{
		{`type_name: "State" }`, "", "\x18\x01", `"error":"PAID"`},
		{`type: TYPE_INT64 }`, "", "\x18\x01", `"error":"0"`},
		{`type: TYPE_INT64 oneof_index: 0 proto3_optional: true } oneof_decl { name: "_error" }`, "", "\x18\x01", `"error":null`},
		{`type_name: "Order" }`, "\x1a\x00", "\x1a\x02\x10\x01", `"error":{`},
	} {
		a := grpctest.Charge("grpc://payment.invalid")
		a.Descriptors = grpctest.Descriptors(`"state" number: 3 type_name: "State" }`, `"error" number: 3 `+c.field)
		schema, err := protoschema.Accept(&a)
		if err != nil {
			t.Fatal(err)
		}
		action := &rm.Action{Schema: func() (*protoschema.Schema, error) { return schema, nil }}
		if r := readMessage([]byte(success+c.zero), rm.Do, action, schema, nil); r.Kind != rm.Executed || !strings.Contains(string(r.Results[0]), c.stored) {
			t.Errorf("%s at zero: %s", c.field, told(r))
		}
		if r := readMessage([]byte(success+c.other), rm.Do, action, schema, nil); r.Kind != rm.Indefinite || !strings.Contains(r.Reason, "done_bodies") {
			t.Errorf("%s with a value: %s", c.field, told(r))
		}
	}
}

// A server that sets only errorMessage sends the same bytes as one that also sets errorCode to zero.
func TestGRPCErrorMessageNeedsAStatedSuccess(t *testing.T) {
	const fieldTwoIsSet, message = "\x10\x01", "\x1a\x04text"
	for _, c := range []struct {
		field, response string
		want            rm.Kind
	}{
		{`"success" number: 2 type: TYPE_BOOL }`, fieldTwoIsSet + message, rm.Executed},
		{`"success" number: 2 type: TYPE_BOOL }`, message, rm.Indefinite},
		{`"errorCode" number: 2 type: TYPE_INT32 }`, message, rm.Indefinite},
	} {
		a := grpctest.Charge("grpc://payment.invalid")
		a.RefusedBodies = nil
		a.Descriptors = grpctest.Descriptors(`"success" number: 2 type: TYPE_BOOL }`, c.field,
			`"state" number: 3 type_name: "State" }`, `"errorMessage" number: 3 type: TYPE_STRING }`)
		schema, err := protoschema.Accept(&a)
		if err != nil {
			t.Fatal(err)
		}
		action := &rm.Action{Schema: func() (*protoschema.Schema, error) { return schema, nil }}
		if r := readMessage([]byte(c.response), rm.Do, action, schema, nil); r.Kind != c.want {
			t.Errorf("%s, %q: %s", c.field, c.response, told(r))
		}
	}
}

func TestGRPCProxyErrorsAreUnknownOutcomes(t *testing.T) {
	for _, httpStatus := range []int{200, 400, 403, 404, 422, 429, 502, 504} {
		p := newPayer(t, Config{}, "grpc://"+serveHTTP2(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no", httpStatus) }))
		p.Refused = []int{3, 5, 6, 9, 10, 11, httpStatus}
		if r := p.send(payment(rm.Do)); r.Kind != rm.Indefinite || r.Undelivered || !r.Responded || (r.Cause == failure.RateLimited) != (httpStatus == 429) ||
			!strings.Contains(r.Reason, fmt.Sprint(httpStatus)) {
			t.Errorf("status %d: %+v", httpStatus, r)
		}
	}
}

func TestGRPCCallThatCannotBeEncodedIsNotSent(t *testing.T) {
	p := newPayer(t, Config{}, "grpc://"+serveGRPC(t, returning(grpctest.Paid, nil)))
	c := payment(rm.Undo)
	c.Result = nil
	if r := p.send(c); r.Kind != rm.Indefinite || !r.Undelivered || r.Cause == failure.Silent || !strings.Contains(wire.Redact(r.Reason), wire.Unencodable) {
		t.Errorf("%+v", r)
	}
}

func TestGRPCCredentialIsSentButNotStored(t *testing.T) {
	const secret = "canary-0123456789"
	address := serveGRPC(t, func(ctx context.Context, method, request string) (string, error) {
		if method == "Refund" {
			return "", status.Errorf(codes.Internal, "%t %s", strings.Contains(request, secret), request)
		}
		return fmt.Sprintf(`{"success":true,"charge_id":"%s"}`, metadata.ValueFromIncomingContext(ctx, "authorization")), nil
	})
	p := newPayer(t, Config{Credentials: credentials(t, "http://"+address, "Authorization: Bearer "+secret)}, "grpc://"+address)
	p.Credential = "stripe"
	do, c := p.send(payment(rm.Do)), payment(rm.Undo)
	c.Result = do.Unmasked
	undo := p.send(c)
	if shown := fmt.Sprintf("%s %s %s", do.Results, do.Unmasked, undo.Reason); strings.Contains(shown, secret) || !strings.Contains(shown, "(INTERNAL): true") {
		t.Errorf("want the secret in the undo's request, and nowhere else: %q", shown)
	}
	if cause, _ := p.MissingSetting(p.DoURL, "stripe"); cause != "" {
		t.Errorf("the credential is reported as %s", cause)
	}
	if cause, _ := p.MissingSetting("grpcs://"+address, "stripe"); cause != wire.LacksCredential {
		t.Error("the credential also applies to another scheme")
	}
}

func TestGRPCSignatureCoversTheEncodedMessage(t *testing.T) {
	key, c := signature.NewClusterKey(), payment(rm.Do)
	verified := make(chan error, 1)
	p := newPayer(t, signingWith(key), "grpc://"+serveHTTP2(t, func(_ http.ResponseWriter, r *http.Request) {
		const prefixBytes = 5 // gRPC's flag and length
		body, _ := io.ReadAll(r.Body)
		_, err := signature.Verify(r.Header, []signature.Key{key.Derive(c.Service)}, body[prefixBytes:])
		verified <- err
	}))
	p.send(c)
	if err := receive(t, verified); err != nil {
		t.Error(err)
	}
}
