package remote

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/protoschema"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// The call of a gRPC action starts as the request that an HTTP action would get. Its headers become metadata, and its
// JSON becomes a protobuf message. A successful response is converted to JSON, and is then read like a 200.

// refusedTrailer has the meaning of "refused":true in a body.
const refusedTrailer = "assent-refused"

func isGRPC(u *url.URL) bool  { return wire.IsGRPC(u.Scheme) }
func usesTLS(u *url.URL) bool { return wire.HTTPScheme(u.Scheme) == "https" }

// asHTTP returns the URL by which credentials and proxies are chosen.
func asHTTP(u *url.URL) *url.URL {
	if !isGRPC(u) {
		return u
	}
	return &url.URL{Scheme: wire.HTTPScheme(u.Scheme), Host: u.Host}
}

// sendGRPC calls the do or the undo of a gRPC action. req already has the headers of credential.
func (t *Transport) sendGRPC(a *queue.Attempt, c *rm.Call, action *rm.Action, req *outgoing, credential http.Header) (r rm.Result) {
	hidden := secretsOf(credential)
	schema, err := action.Schema()
	if err == nil {
		req.body, err = encodeMessage(schema, c, credential)
	}
	if err != nil {
		why := "not sent: " + wire.Unencodable + ": " + hidden.hideIn(err.Error())
		return rm.Result{Cause: failure.Unencodable, Reason: rm.Printable(why, rm.MaxReasonBytes), Undelivered: true}
	}
	t.sign(req, c)
	ctx, cancel := a.Context(t.ctx) // the server is sent no deadline, so the queue can still extend the attempt
	defer cancel()
	x := t.channels.call(metadata.NewOutgoingContext(ctx, metadataOf(req)), req.url, req.body)
	if x.status == nil {
		return t.withoutResponse(a, c, x.err, x.sent.Load(), hidden)
	}
	t.watchCertificate(x.conn, req)
	if x.status.Code() == codes.OK {
		r = readMessage(x.response, c.Phase, action, schema, hidden)
	} else {
		r = readStatus(x.status, c.Phase, action, hidden)
	}
	if r.Unmasked != nil {
		r.Unmasked = withReferences(r.Unmasked, credential)
	}
	r.Definite = r.Definite || r.Kind == rm.Refused && strings.EqualFold(strings.Join(x.trailer[refusedTrailer], ","), "true")
	r.Responded = true
	return r
}

func encodeMessage(schema *protoschema.Schema, c *rm.Call, credential http.Header) ([]byte, error) {
	if c.Phase == rm.Undo {
		return schema.UndoRequest(payloadOf(c), resolveReferences(c.Result, credential))
	}
	return schema.Request(payloadOf(c))
}

func metadataOf(req *outgoing) metadata.MD {
	md := make(metadata.MD, len(req.names))
	for i, name := range req.names {
		if name != "Content-Type" && name != "User-Agent" && name != "Accept-Encoding" { // gRPC has its own
			md.Append(name, strings.ReplaceAll(req.values[i], "\t", " ")) // unlike a header, metadata cannot have tabs
		}
	}
	return md
}

// readMessage interprets a response with the status OK.
func readMessage(response []byte, p rm.Phase, action *rm.Action, schema *protoschema.Schema, hidden secrets) rm.Result {
	decode := schema.DoResponse
	if p == rm.Undo {
		decode = schema.UndoResponse
	}
	m, err := decode(response)
	read := actionReading{Action: *action, hidden: hidden, status: http.StatusOK, body: m.Body, noError: m.NoError, unusable: err}
	read.Done, read.Undone, read.Refused = nil, nil, nil // these list gRPC's codes, and not HTTP's statuses
	hasRules := !action.AnyBody || p == rm.Do && len(action.RefusedBodies) > 0
	if err != nil && m.Body == nil && hasRules {
		return indefinite(fmt.Sprintf("%s, but it may report a failure: %s (have the service send a valid response within the limit)",
			read.statusText(), hidden.hideIn(err.Error())), nil)
	}
	r := read.read(p)
	if r.Kind == rm.Executed && !bytes.Equal(m.Result, m.Body) {
		read.body = m.Result
		r = read.executed(hidden.mask(m.Result))
	}
	return r
}

// aboutSize matches how gRPC's libraries report a message that is too large. They use RESOURCE_EXHAUSTED for that, but
// fewer calls would not help.
var aboutSize = regexp.MustCompile(`larger than max|exceeds (the )?maximum (configured message )?size|metadata size`)

// readStatus interprets a status other than OK. grpc-go also makes up a status for a proxy's HTTP error or a reset
// stream, but never with a code that can mean a success or a refusal.
func readStatus(s *status.Status, p rm.Phase, action *rm.Action, hidden secrets) (r rm.Result) {
	var ownCode string
	for _, detail := range s.Details() {
		switch d := detail.(type) {
		case *errdetails.ErrorInfo:
			ownCode = refusal.Accept(hidden.hideIn(d.GetReason()))
		case *errdetails.RetryInfo:
			r.RetryAfter = min(max(d.GetRetryDelay().AsDuration(), 0), maxRetryAfter)
		}
	}
	number, message := int(s.Code()), hidden.hideIn(s.Message())
	text := grpcStatusText(s.Code())
	if message != "" {
		text += ": " + message
	}
	switch {
	case p == rm.Undo && slices.Contains(action.Undone, number):
		return rm.Result{Kind: rm.Done}
	case p == rm.Do && slices.Contains(action.Done, number):
		return rm.Result{Kind: rm.Executed, Results: [][]byte{nil}}
	case p == rm.Do && (s.Code() == codes.InvalidArgument || slices.Contains(action.Refused, number)):
		r.Kind = rm.Refused
		r.Code = cmp.Or(ownCode, refusal.Accept(code.Code(s.Code()).String()))
		text = cmp.Or(message, text)
	case s.Code() == codes.Unauthenticated, s.Code() == codes.PermissionDenied:
		r.Cause, text = failure.SignatureRefused, rm.Denied(text).Reason
	case s.Code() == codes.ResourceExhausted && aboutSize.MatchString(message):
		text = "a message is over the limit of its receiver: " + text
	case s.Code() == codes.ResourceExhausted:
		r.Cause = failure.RateLimited
	case s.Code() == codes.Unavailable && strings.HasPrefix(message, "unexpected HTTP status code received from server: 429"):
		r.Cause, text = failure.RateLimited, "status 429 from a proxy"
	case s.Code() == codes.Unavailable:
		r.Cause = failure.GRPCUnavailable
	case s.Code() == codes.Unimplemented:
		r.Cause = failure.Unimplemented
	case p == rm.Do && wire.IsApplicationCode(uint32(s.Code())):
		r.Cause, text = failure.CodeUnlisted, grpcStatusText(s.Code())+", "+wire.CodeUnlisted+": "+message
	}
	r.GRPCCode, r.Reason = uint32(s.Code()), rm.Printable(text, rm.MaxReasonBytes)
	return r
}

// grpcStatusText returns how the Reason of an Indefinite result begins if its response had the given code.
func grpcStatusText(c codes.Code) string {
	if name, standard := code.Code_name[int32(c)]; standard {
		return fmt.Sprintf("gRPC status %d (%s)", c, name)
	}
	return fmt.Sprintf("gRPC status %d", c)
}

// checkHealth is sendOptions for a gRPC server, on a new connection. It accepts any response, so the server need not
// have the health service.
func (t *Transport) checkHealth(ctx context.Context, u *url.URL) error {
	ch := t.channels.open(u)
	defer ch.close()
	return ch.invoke(ctx, "/grpc.health.v1.Health/Check", nil).err
}

var errNotGRPC = errors.New(wire.NotGRPC + ": check the port, and use grpcs:// if the server has TLS")
