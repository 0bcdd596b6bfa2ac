package server

import (
	"errors"
	"fmt"
	"maps"
	"strconv"

	"google.golang.org/grpc/codes"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// wireCode is the gRPC code and HTTP status of a reason.
type wireCode struct {
	grpc codes.Code
	http int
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

	// abandoned means that the client has canceled the request. Any queue then rejects it, even one that has room.
	abandoned bool
}

// problemOf converts an error to a problem.
func problemOf(err error) problem {
	p := problem{err: wire.ReasonOf(err)}
	if f, ok := errors.AsType[failure](err); ok {
		p.txn = f.txn
	}
	code, ok := wireCodes[p.err.Code]
	if !ok {
		code = wireCodes[reason.Internal]
	}
	p.code = code
	if p.err.RetryAfterMs == 0 && (p.err.Code == reason.Overloaded || p.err.Code == reason.NotReady ||
		p.err.Code == reason.NotLeader || p.err.Code == reason.ClusterHeld) {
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
	details := []any{
		rest.ErrorInfo{Type: rest.TypeErrorInfo, Reason: string(p.err.Code), Domain: assentv1.ErrorDomain, Metadata: p.metadata()},
	}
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
