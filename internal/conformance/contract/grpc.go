package contract

import (
	"slices"

	grpccodes "google.golang.org/grpc/codes"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// busyCodes are the codes with which a correct method may put off a call, for example while its duplicate is running.
var busyCodes = []grpccodes.Code{grpccodes.AlreadyExists, grpccodes.Aborted, grpccodes.Unavailable}

// sendGRPC is send for a gRPC action. It makes the call with the coordinator's own transport.
func (in invocation) sendGRPC(phase string) (a response) {
	suite := in.env.suite
	c := &rm.Call{
		Phase: actionPhases[phase], Cluster: in.cluster, Branch: in.number, Shards: 1,
		Request: dispatch.Request{
			Service: suite.target.Service, Action: in.target.Name, Attempt: 1, Term: in.term, Token: in.token, AfterCommit: in.afterCommit,
			Operations: [][]byte{in.payloads[0]}, Result: in.result,
		},
	}
	c.Txn, _ = txnid.Parse(in.id)              // the suite has made this id
	c.Forgotten, _ = txnid.Parse(in.forgotten) // zero if there is none
	transport := suite.signedGRPC
	if in.unsigned {
		transport = suite.unsignedGRPC
	}
	e := &rm.Endpoint{Actions: map[string]rm.Action{c.Action: *in.target.GRPC}}
	a.Result, _ = transport.Send(queue.NewAttempt(suite.target.StepTimeout), c, e)
	a.busy = a.Kind == rm.Indefinite && (a.Cause == failure.RateLimited || slices.Contains(busyCodes, grpccodes.Code(a.GRPCCode)))
	switch {
	case a.Kind == rm.Refused:
		a.Reason = a.Code + ": " + a.Reason
	case a.Kind == rm.Done:
		a.Reason = "success"
	case a.Kind == rm.Executed && !a.Unusable:
		a.Reason = "success " + conformance.Excerpt(a.Results[0])
	}
	in.env.Logf("> %s with the idempotency-key %s, for %s\n< %s", e.URL(c), in.key(phase), conformance.Excerpt(in.payloads[0]), a)
	return a
}
