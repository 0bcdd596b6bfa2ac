package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

// wireCode is the gRPC code and HTTP status of a reason. codes.Aborted is never used, because a client must
// infer an abort only from the transaction's own state.
type wireCode struct {
	grpc codes.Code
	http int
}

// abortReason is the status of reasons that appear only on an aborted transaction in a successful
// response. Returning one as an error would be a bug in the coordinator.
var abortReason = wireCode{codes.Internal, http.StatusInternalServerError}

// wireCodes is the only mapping from reasons to statuses.
var wireCodes = map[reason.Code]wireCode{
	reason.InvalidID:            {codes.InvalidArgument, http.StatusBadRequest},
	reason.IDFromFuture:         {codes.InvalidArgument, http.StatusBadRequest},
	reason.IDExpired:            {codes.FailedPrecondition, http.StatusGone},
	reason.IDConflict:           {codes.AlreadyExists, http.StatusConflict},
	reason.InvalidJSON:          {codes.InvalidArgument, http.StatusBadRequest},
	reason.UnknownField:         {codes.InvalidArgument, http.StatusBadRequest},
	reason.InvalidField:         {codes.InvalidArgument, http.StatusBadRequest},
	reason.InvalidKey:           {codes.InvalidArgument, http.StatusBadRequest},
	reason.InvalidDuration:      {codes.InvalidArgument, http.StatusBadRequest},
	reason.InvalidURL:           {codes.InvalidArgument, http.StatusBadRequest},
	reason.InvalidService:       {codes.InvalidArgument, http.StatusBadRequest},
	reason.EmptyOperations:      {codes.InvalidArgument, http.StatusBadRequest},
	reason.TooManyOperations:    {codes.InvalidArgument, http.StatusBadRequest},
	reason.TooManyKeys:          {codes.InvalidArgument, http.StatusBadRequest},
	reason.RequestTooLarge:      {codes.InvalidArgument, http.StatusRequestEntityTooLarge},
	reason.KeysRequired:         {codes.FailedPrecondition, http.StatusBadRequest},
	reason.UnknownService:       {codes.FailedPrecondition, http.StatusBadRequest},
	reason.IdentityMismatch:     {codes.FailedPrecondition, http.StatusConflict},
	reason.ServiceDraining:      {codes.FailedPrecondition, http.StatusConflict},
	reason.NotFound:             {codes.NotFound, http.StatusNotFound},
	reason.AlreadyCommitted:     {codes.FailedPrecondition, http.StatusConflict},
	reason.OnePhasePending:      {codes.FailedPrecondition, http.StatusConflict},
	reason.Overloaded:           {codes.ResourceExhausted, http.StatusTooManyRequests},
	reason.NotReady:             {codes.Unavailable, http.StatusServiceUnavailable},
	reason.NotLeader:            {codes.Unavailable, http.StatusServiceUnavailable},
	reason.UpgradePending:       {codes.Unavailable, http.StatusServiceUnavailable},
	reason.ClusterHeld:          {codes.Unavailable, http.StatusServiceUnavailable},
	reason.UnknownMember:        {codes.NotFound, http.StatusNotFound},
	reason.InvalidMember:        {codes.InvalidArgument, http.StatusBadRequest},
	reason.MemberInUse:          {codes.FailedPrecondition, http.StatusConflict},
	reason.MemberTooOld:         {codes.FailedPrecondition, http.StatusConflict},
	reason.TooManyMembers:       {codes.FailedPrecondition, http.StatusConflict},
	reason.InvalidPlacement:     {codes.InvalidArgument, http.StatusBadRequest},
	reason.OutcomeUnknown:       {codes.DeadlineExceeded, http.StatusGatewayTimeout},
	reason.Internal:             {codes.Internal, http.StatusInternalServerError},
	reason.MethodNotAllowed:     {codes.Unimplemented, http.StatusMethodNotAllowed},
	reason.UnsupportedContent:   {codes.InvalidArgument, http.StatusUnsupportedMediaType},
	reason.TooManyServices:      {codes.FailedPrecondition, http.StatusConflict},
	reason.CrossOrigin:          {codes.PermissionDenied, http.StatusForbidden},
	reason.UnknownHost:          {codes.PermissionDenied, http.StatusForbidden},
	reason.WrongCluster:         {codes.FailedPrecondition, http.StatusMisdirectedRequest},
	reason.Unauthenticated:      {codes.Unauthenticated, http.StatusUnauthorized},
	reason.PermissionDenied:     {codes.PermissionDenied, http.StatusForbidden},
	reason.NotOwner:             {codes.PermissionDenied, http.StatusForbidden},
	reason.RateLimited:          {codes.ResourceExhausted, http.StatusTooManyRequests},
	reason.NotAHazard:           {codes.FailedPrecondition, http.StatusConflict},
	reason.NotDecided:           {codes.FailedPrecondition, http.StatusConflict},
	reason.BranchEnded:          {codes.FailedPrecondition, http.StatusConflict},
	reason.AlreadySettled:       {codes.FailedPrecondition, http.StatusConflict},
	reason.StillAnswers:         {codes.FailedPrecondition, http.StatusConflict},
	reason.NotInteractive:       {codes.FailedPrecondition, http.StatusConflict},
	reason.AlreadyDecided:       {codes.FailedPrecondition, http.StatusConflict},
	reason.CommitAsked:          {codes.FailedPrecondition, http.StatusConflict},
	reason.StepConflict:         {codes.AlreadyExists, http.StatusConflict},
	reason.StepPending:          {codes.FailedPrecondition, http.StatusConflict},
	reason.TooManySteps:         {codes.FailedPrecondition, http.StatusConflict},
	reason.TooManyWaiters:       {codes.ResourceExhausted, http.StatusTooManyRequests},
	reason.OutboxFull:           {codes.ResourceExhausted, http.StatusTooManyRequests},
	reason.AfterCommitUndecided: {codes.FailedPrecondition, http.StatusConflict},
	reason.OnlyAfterCommit:      {codes.FailedPrecondition, http.StatusConflict},
	reason.UnknownAction:        {codes.FailedPrecondition, http.StatusBadRequest},
	reason.CannotPrepare:        {codes.FailedPrecondition, http.StatusBadRequest},
	reason.InvalidAction:        {codes.InvalidArgument, http.StatusBadRequest},
	reason.InvalidOrder:         {codes.InvalidArgument, http.StatusBadRequest},
	reason.StillNeeded:          {codes.FailedPrecondition, http.StatusConflict},
	reason.CannotExecute:        {codes.FailedPrecondition, http.StatusBadRequest},

	reason.VotedNo:        abortReason,
	reason.Timeout:        abortReason,
	reason.LockTimeout:    abortReason,
	reason.ClientRollback: abortReason,

	reason.Deadlock:        abortReason,
	reason.Wounded:         abortReason,
	reason.IdleTimeout:     abortReason,
	reason.ExecuteRefused:  abortReason,
	reason.ExecuteConflict: abortReason,
	reason.ActionRefused:   abortReason,
	reason.ActionFailed:    abortReason,
	reason.CheckRefused:    abortReason,
	reason.PreparedTooLong: abortReason,
	reason.ExecutionLost:   abortReason,

	reason.ActionResultUnusable: abortReason,
}

// failure is an error together with the transaction that it concerns.
type failure struct {
	error
	txn *wire.Transaction
}

func (f failure) Unwrap() error { return f.error }

// withTransaction attaches t to err, if there is both an error and a transaction.
func withTransaction(t *wire.Transaction, err error) error {
	if err == nil || t.ID == "" {
		return err
	}
	return failure{err, t}
}

// problem is an error in the form in which it is reported to the client.
type problem struct {
	err  *reason.Error
	code wireCode
	txn  *wire.Transaction

	brief bool // send txn without results
}

// problemOf converts an error to a problem. It copies the reason, which may be shared, before modifying it.
func problemOf(err error) problem {
	var p problem
	var f failure
	if errors.As(err, &f) {
		p.txn = f.txn
	}
	var e *reason.Error
	switch {
	case errors.As(err, &e):
		known := *e
		p.err = &known
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		p.err = reason.New(reason.OutcomeUnknown, "look up the transaction by id, or retry the same request", "the request's deadline passed before a response was ready")
	default:
		p.err = reason.New(reason.Internal, "see the coordinator's log", "%v", err)
	}
	code, ok := wireCodes[p.err.Code]
	if !ok {
		code = wireCodes[reason.Internal]
	}
	p.code = code
	if p.err.RetryAfterMs == 0 && (p.err.Code == reason.Overloaded || p.err.Code == reason.NotReady || p.err.Code == reason.NotLeader || p.err.Code == reason.ClusterHeld) {
		p.err.RetryAfterMs = 1000
	}
	return p
}

func (p *problem) metadata() map[string]string {
	m := maps.Clone(p.err.Details)
	if m == nil {
		m = map[string]string{}
	}
	if p.err.Hint != "" {
		m["hint"] = p.err.Hint
	}
	return m
}

// helpURL points to the documentation of all reasons.
const helpURL = "https://github.com/assent-tx/assent/blob/main/docs/reference/errors.md#reasons"

// statusJSON returns the body of a REST error response.
func (p *problem) statusJSON() (*rest.Status, error) {
	details := []any{rest.ErrorInfo{Type: rest.TypeErrorInfo, Reason: string(p.err.Code), Domain: assentv1.ErrorDomain, Metadata: p.metadata()}}
	if p.err.Hint != "" {
		details = append(details, rest.Help{Type: rest.TypeHelp, Links: []rest.HelpLink{{Description: p.err.Hint, URL: helpURL}}})
	}
	if ms := p.err.RetryAfterMs; ms > 0 {
		details = append(details, rest.RetryInfo{Type: rest.TypeRetryInfo, RetryDelay: fmt.Sprintf("%d.%03ds", ms/1000, ms%1000)})
	}
	if p.txn != nil {
		t := transactionJSON(p.txn, maxDepth)
		if p.brief {
			omitResults(&t)
		}
		details = append(details, rest.TransactionDetail{Type: rest.TypeTransaction, Transaction: t})
	}
	s := &rest.Status{Code: int32(p.code.grpc), Message: p.err.Message}
	for _, d := range details {
		if err := s.Add(d); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// retryAfter returns the value of the Retry-After header in seconds, or "" if there is none.
func (p *problem) retryAfter() string {
	if p.err.RetryAfterMs == 0 {
		return ""
	}
	return strconv.FormatUint((uint64(p.err.RetryAfterMs)+999)/1000, 10)
}
