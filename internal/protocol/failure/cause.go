// Package failure names the causes of failed calls to participants. A transport determines the cause, which then
// accompanies the error's text through the shard's health to the findings.
package failure

// Cause is why a call got no definite response. Nodes exchange these values, so they never change.
type Cause string

// The causes that the API reports.
const (
	SignatureRefused Cause = "SIGNATURE_REFUSED" // the service cannot authenticate the coordinator
	Slow             Cause = "SLOW"              // the attempt timed out; the service may be frozen, so no text calls it slow
	InProgress       Cause = "IN_PROGRESS"       // an action responded with 202
	ErrorInBody      Cause = "ERROR_IN_BODY"     // an action responded with a successful status and an HTML page or a JSON error
	Unavailable      Cause = "UNAVAILABLE"       // the service reported that it cannot serve any call
	WrongResponder   Cause = "WRONG_RESPONDER"   // the response did not echo the service's identity
	RecordExpired    Cause = "RECORD_EXPIRED"    // the service no longer knows whether it has run the action, as after a restore
	RateLimited      Cause = "RATE_LIMITED"      // 429 or gRPC's RESOURCE_EXHAUSTED; the call may still have taken effect
	StatusNotFound   Cause = "STATUS_NOT_FOUND"  // a response needs to be confirmed, and the status URL responded with 404

	// These two summarize a service whose failure has none of the causes above. No single call has them.
	NoResponse    Cause = "NO_RESPONSE"
	ErrorResponse Cause = "ERROR_RESPONSE"
)

// The causes that only nodes distinguish.
const (
	Unsent          Cause = "UNSENT"           // the call never left this node's queue, which says nothing about the service
	Silent          Cause = "SILENT"           // no connection was made, or it ended without a response
	BadCertificate  Cause = "BAD_CERTIFICATE"  // this node rejected the service's certificate
	NotFound        Cause = "NOT_FOUND"        // the response had the status 404
	LockConflict    Cause = "LOCK_CONFLICT"    // other transactions block the call, which is no fault of the service
	BranchLimit     Cause = "BRANCH_LIMIT"     // the service has as many open branches as it allows, which is no fault either
	VoteOverdue     Cause = "VOTE_OVERDUE"     // a prepare outlasted its transaction's timeout
	OutcomeRequired Cause = "OUTCOME_REQUIRED" // the response to a commit or rollback does not state the outcome
	BodyUndescribed Cause = "BODY_UNDESCRIBED" // the body matches none that the action describes
	ErrorInMessage  Cause = "ERROR_IN_MESSAGE" // ErrorInBody, for a gRPC action
	CodeUnlisted    Cause = "CODE_UNLISTED"    // the action does not say what the gRPC status means
	Unencodable     Cause = "UNENCODABLE"      // the gRPC request does not fit the registered types
	NotGRPC         Cause = "NOT_GRPC"         // the server does not speak gRPC
	Unimplemented   Cause = "UNIMPLEMENTED"    // the gRPC server lacks the method
	GRPCUnavailable Cause = "GRPC_UNAVAILABLE" // gRPC's UNAVAILABLE, which usually comes from a proxy
	Other           Cause = "OTHER"            // none of these; in contrast, an empty Cause has not been determined
)

// Public returns the cause that the API reports for a call's cause, or "" if there is none.
func (c Cause) Public() Cause {
	switch c {
	case SignatureRefused, Slow, InProgress, ErrorInBody, Unavailable, WrongResponder, RecordExpired, RateLimited, StatusNotFound:
		return c
	case ErrorInMessage:
		return ErrorInBody
	default:
		return ""
	}
}
