package server

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json/jsontext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

type transactionService struct {
	assentv1.UnimplementedTransactionServiceServer
	s *Server
}

func submitTransaction(s *Server, ctx context.Context, r *request) (any, error) {
	var b rest.SubmitBody
	if err := r.decode(&b); err != nil {
		return nil, err
	}
	sub, err := s.limits.submission(&b, traceOf(r.Header))
	if err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Submit(ctx, sub))
}

func (v *transactionService) SubmitTransaction(ctx context.Context, r *assentv1.SubmitTransactionRequest) (*assentv1.Transaction, error) {
	b, err := submitBody(r)
	if err != nil {
		return nil, err
	}
	sub, err := v.s.limits.submission(b, traceOfCall(ctx))
	if err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Submit(ctx, sub))
}

func getTransaction(s *Server, ctx context.Context, r *request) (any, error) {
	id := r.PathValue("id")
	if err := checkID(id); err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Transaction(ctx, id))
}

func (v *transactionService) GetTransaction(ctx context.Context, r *assentv1.GetTransactionRequest) (*assentv1.Transaction, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Transaction(ctx, r.GetId()))
}

func listTransactions(s *Server, ctx context.Context, r *request) (any, error) {
	size, err := r.pageSize(&s.limits)
	if err != nil {
		return nil, err
	}
	newest, err := r.flag("newest_first")
	if err != nil {
		return nil, err
	}
	var age rest.Duration
	if text := r.query.Get("older_than"); text != "" {
		if age, err = rest.ParseDuration(text); err != nil {
			return nil, reason.InField(err, "older_than")
		}
	}
	q, err := s.limits.listQuery(wire.ListQuery{
		State: r.query.Get("state"), Service: r.query.Get("service"), PageSize: size, PageToken: r.query.Get("page_token"), Newest: newest,
		OlderThan: age.Duration, Reason: r.query.Get("reason"),
	})
	if err != nil {
		return nil, err
	}
	page, err := s.coordinator.Transactions(ctx, q)
	if err != nil {
		return nil, err
	}
	return pageJSON(&page), nil
}

func (v *transactionService) ListTransactions(ctx context.Context, r *assentv1.ListTransactionsRequest) (*assentv1.ListTransactionsResponse, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	age, err := duration(r.GetOlderThan(), "older_than")
	if err != nil {
		return nil, err
	}
	q, err := v.s.limits.listQuery(wire.ListQuery{
		State: r.GetState(), Service: r.GetService(), PageSize: int(r.GetPageSize()), PageToken: r.GetPageToken(), Newest: r.GetNewestFirst(),
		OlderThan: age.Duration, Reason: r.GetReason(),
	})
	if err != nil {
		return nil, err
	}
	page, err := v.s.coordinator.Transactions(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &assentv1.ListTransactionsResponse{NextPageToken: page.NextPageToken}
	for i := range page.Transactions {
		out.Transactions = append(out.Transactions, transactionProto(&page.Transactions[i]))
	}
	return out, nil
}

func rollbackTransaction(s *Server, ctx context.Context, r *request) (any, error) {
	id := r.PathValue("id")
	if err := checkID(id); err != nil {
		return nil, err
	}
	if err := r.decodeIfAny(&rest.RollbackBody{}); err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Rollback(ctx, id))
}

func (v *transactionService) RollbackTransaction(ctx context.Context, r *assentv1.RollbackTransactionRequest) (*assentv1.Transaction, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Rollback(ctx, r.GetId()))
}

// submitBody converts a gRPC message to a REST body, which shares the message's slices.
func submitBody(m *assentv1.SubmitTransactionRequest) (*rest.SubmitBody, error) {
	if err := noUnknown(m, "the request"); err != nil {
		return nil, err
	}
	b := &rest.SubmitBody{Operations: make([]rest.OperationBody, len(m.GetOperations()))}
	if m.GetId() != "" {
		b.ID = &m.Id
	}
	var err error
	if b.Timeout, err = duration(m.GetTimeout(), "timeout"); err != nil {
		return nil, err
	}
	if b.Wait, err = waitModes.read(m.GetWait(), "wait"); err != nil {
		return nil, err
	}
	for i, op := range m.GetOperations() {
		if b.Operations[i], err = operationBody(op, i); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// operationMessage is an operation of a submission or of a step.
type operationMessage interface { //nolint:interfacebloat // one getter for each field
	proto.Message
	GetService() string
	GetPayload() []byte
	GetLocks() []*assentv1.Lock
	GetWhen() assentv1.When
	GetAction() string
	GetName() string
	GetAfter() *structpb.ListValue
	GetDelay() *durationpb.Duration
	GetAttempts() uint32
	GetOrder() string
}

func operationBody(m operationMessage, i int) (b rest.OperationBody, err error) {
	if err := noUnknown(m, fmt.Sprintf("operations[%d]", i)); err != nil {
		return b, err
	}
	b = rest.OperationBody{Service: m.GetService(), Payload: m.GetPayload(), Action: m.GetAction(), Name: m.GetName(), Order: m.GetOrder()}
	if m.GetAttempts() != 0 {
		b.Attempts = proto.Uint32(m.GetAttempts())
	}
	if m.GetWhen() != 0 {
		if b.When, err = whens.read(m.GetWhen(), operationField(i, "when")); err != nil {
			return b, err
		}
	}
	if m.GetDelay() != nil {
		if b.Delay, err = duration(m.GetDelay(), operationField(i, "delay")); err != nil {
			return b, err
		}
	}
	if b.After, err = afterBody(m.GetAfter(), i); err != nil {
		return b, err
	}
	b.Locks, err = locksOfOperation(m.GetLocks(), i)
	return b, err
}

// submission validates a request and converts it to the coordinator's type. Payloads are compacted in place.
func (l *Limits) submission(b *rest.SubmitBody, traceParent string) (wire.Submission, error) {
	s := wire.Submission{TraceParent: traceParent}
	if b.ID != nil {
		if err := checkID(*b.ID); err != nil {
			return s, err
		}
		s.ID = *b.ID
	}
	switch n := len(b.Operations); {
	case n == 0:
		return s, reason.New(reason.EmptyOperations, `specify at least one: {"operations":[{"service":"...","payload":...}]}`,
			"the transaction has no operations").About("operations")
	case n > l.MaxOperations:
		s.Refusal = reason.New(reason.TooManyOperations, "split the work, or put more of it into one payload",
			"the transaction has %d operations; at most %d are allowed", n, l.MaxOperations).Exceeds("operations", l.MaxOperations)
	}
	longest := wire.MaxSagaTime
	if slices.ContainsFunc(b.Operations, func(op rest.OperationBody) bool { return op.Action == "" }) {
		longest = l.MaxTimeout
	}
	var err error
	if s.Timeout, err = within(b.Timeout, "timeout", l.MinTimeout, longest); err != nil {
		return s, err
	}
	if s.Wait, err = parseWait(b.Wait); err != nil {
		return s, err
	}
	keys := 0
	for i := range b.Operations {
		keys += len(b.Operations[i].Locks)
	}
	if keys > l.MaxKeys && s.Refusal == nil {
		s.Refusal = reason.New(reason.TooManyKeys, "declare fewer keys: a key covers every key below it",
			"the transaction declares %d keys; at most %d are allowed", keys, l.MaxKeys).Exceeds("operations", l.MaxKeys)
	}
	s.Operations = make([]wire.Operation, len(b.Operations))
	var names operationNames
	for i := range b.Operations {
		if when := b.Operations[i].When; when != "" && when != "after_commit" {
			return s, reason.InField(reason.New(reason.InvalidField, `use "after_commit" for an action, or omit it; "now" is for steps`, "%.60q is not valid in a submission", when), operationField(i, "when"))
		}
		if err := operation(&b.Operations[i], i, &names, &s.Operations[i]); err != nil {
			return s, err
		}
	}
	return s, nil
}

func operation(b *rest.OperationBody, i int, names *operationNames, op *wire.Operation) error {
	at := func(rest string) string { return "operations[" + strconv.Itoa(i) + "]" + rest }
	if err := wire.CheckServiceName(b.Service); err != nil {
		return reason.InField(err, at(".service"))
	}
	op.Service = b.Service
	if err := action(b, i, op); err != nil {
		return err
	}
	if err := names.resolve(b, i, op); err != nil {
		return err
	}
	var err error
	if op.Payload, err = compactPayload(b.Payload, at(".payload")); err != nil {
		return err
	}
	if len(b.Locks) == 0 {
		return nil
	}
	op.Locks = make([]wire.DeclaredLock, len(b.Locks))
	for j, l := range b.Locks {
		field := ".locks[" + strconv.Itoa(j) + "]"
		if op.Locks[j], err = declaredLock(l, at(field)); err != nil {
			return err
		}
	}
	return nil
}

// compactPayload removes whitespace between JSON tokens in place, so that equal requests have equal bytes.
// Strings and numbers are left exactly as written.
func compactPayload(payload []byte, field string) ([]byte, error) {
	if len(payload) == 0 {
		return nil, reason.New(reason.InvalidField, "send any JSON value, including null", "field %q is missing", field).About(field)
	}
	v := jsontext.Value(payload)
	if err := v.Compact(jsontext.AllowDuplicateNames(false), jsontext.AllowInvalidUTF8(false)); err != nil {
		return nil, rest.PayloadError(payload, err, field)
	}
	return v, nil
}

func parseWait(s string) (wire.WaitMode, error) {
	switch s {
	case "":
		return wire.WaitDefault, nil
	case "decided":
		return wire.WaitDecided, nil
	case "completed":
		return wire.WaitCompleted, nil
	case "none":
		return wire.WaitNone, nil
	}
	return 0, reason.InField(reason.NotOneOf(s, "decided", "completed", "none"), "wait")
}

// listQuery validates the filters and page size of a list request. A PageSize of 0 means unset.
func (l *Limits) listQuery(q wire.ListQuery) (wire.ListQuery, error) {
	if q.State != "" && !slices.Contains(wire.ListStates, q.State) {
		return q, reason.InField(reason.NotOneOf(q.State, wire.ListStates...), "state")
	}
	if q.Service != "" {
		if err := wire.CheckServiceName(q.Service); err != nil {
			return q, reason.InField(err, "service")
		}
	}
	if q.Reason != "" && !slices.Contains(reason.OfAborts, reason.Code(q.Reason)) {
		return q, reason.InField(reason.New(reason.InvalidField, fmt.Sprintf("use one of %v", reason.OfAborts), "%.40q is not a valid abort reason", q.Reason), "reason")
	}
	if q.OlderThan < 0 {
		return q, reason.InField(reason.New(reason.InvalidDuration, `specify an age, such as "5m"`, "%v is negative", q.OlderThan), "older_than")
	}
	if q.PageSize < 0 || q.PageSize > l.MaxPageSize {
		return q, reason.InField(reason.New(reason.InvalidField, fmt.Sprintf("1 to %d", l.MaxPageSize), "%d is out of range", q.PageSize), "page_size")
	}
	return q, nil
}

func checkNamed(m proto.Message, id string) error {
	if err := noUnknown(m, "the request"); err != nil {
		return err
	}
	return checkID(id)
}

func transactionAnswer(t wire.Transaction, err error) (any, error) {
	if err != nil {
		return nil, withTransaction(&t, err)
	}
	answer := transactionJSON(&t, maxDepth)
	return &answer, nil
}

func transactionMessage(t wire.Transaction, err error) (*assentv1.Transaction, error) {
	if err != nil {
		return nil, withTransaction(&t, err)
	}
	return transactionProto(&t), nil
}

func pageJSON(p *wire.TransactionPage) *rest.TransactionList {
	out := &rest.TransactionList{Transactions: make([]rest.Transaction, len(p.Transactions)), NextPageToken: p.NextPageToken}
	for i := range p.Transactions {
		out.Transactions[i] = transactionJSON(&p.Transactions[i], maxListDepth)
	}
	return out
}

// transactionJSON omits results and payloads that are nested deeper than depth.
func transactionJSON(t *wire.Transaction, depth int) rest.Transaction {
	out := rest.Transaction{
		ID: t.ID, State: t.State, OnePhase: t.OnePhase, Hazard: t.Hazard, Restored: t.Restored, Replayed: t.Replayed,
		Timeout: rest.NonZero(t.Timeout),
		BeganAt: rest.TimeOf(t.Began), GrantedAt: rest.TimeOf(t.Granted), DecidedAt: rest.TimeOf(t.Decided), EndedAt: rest.TimeOf(t.Ended),
		Branches:    make([]rest.Branch, len(t.Branches)),
		Interactive: t.Interactive, Owner: t.Owner, IdleTimeout: rest.NonZero(t.IdleTimeout), Age: rest.TimeOf(retriedAge(t)), Releases: t.Releases,
	}
	if t.Abort != nil {
		out.Abort = &rest.Abort{Reason: string(t.Abort.Reason), Message: t.Abort.Message, Service: t.Abort.Service, Retry: t.Abort.Retry}
	}
	if w := t.WaitsFor; w != nil {
		out.WaitsFor = &rest.LockWait{Key: w.Key, Mode: w.Mode, For: w.For}
	}
	for i := range t.Branches {
		out.Branches[i] = branchJSON(&t.Branches[i], depth)
	}
	return out
}

func branchJSON(b *wire.Branch, depth int) rest.Branch {
	results, resultsOK := allEmbeddable(b.Results, depth)
	payloads, payloadsOK := allEmbeddable(b.Payloads, depth)
	result, resultOK := embeddable(b.Result, depth)
	out := rest.Branch{
		ID: b.ID, Service: b.Service, State: b.State, Vote: b.Vote, Operations: b.Operations, Attempts: b.Attempts,
		LastError: b.LastError, Hazard: b.Hazard, Resolution: b.Resolution, RetryAt: rest.TimeOf(b.RetryAt), Action: b.Action, When: b.When, FailingSince: rest.TimeOf(b.FailingSince),
		Results: results, Payloads: payloads, Result: result, ResultsOmitted: b.Withheld || b.Omitted || !resultsOK || !payloadsOK || !resultOK,
		Order: b.Order, Queued: b.Queued,
	}
	if s := b.Settlement; s != nil {
		out.Settlement = &rest.Settlement{Outcome: s.Outcome, Reason: s.Reason, At: rest.TimeOf(s.At)}
	}
	return out
}

func transactionProto(t *wire.Transaction) *assentv1.Transaction {
	out := &assentv1.Transaction{
		Id: t.ID, State: transactionStates.values[t.State], OnePhase: t.OnePhase, Hazard: t.Hazard, Restored: t.Restored, Replayed: t.Replayed,
		BeganAt: timestamp(t.Began), GrantedAt: timestamp(t.Granted), DecidedAt: timestamp(t.Decided), EndedAt: timestamp(t.Ended),
		Branches: make([]*assentv1.Branch, len(t.Branches)), Interactive: t.Interactive, Owner: t.Owner, Age: timestamp(retriedAge(t)),
		Releases: t.Releases,
	}
	if t.IdleTimeout != 0 {
		out.IdleTimeout = durationpb.New(t.IdleTimeout)
	}
	if t.Timeout != 0 {
		out.Timeout = durationpb.New(t.Timeout)
	}
	if t.Abort != nil {
		out.Abort = &assentv1.Abort{Reason: string(t.Abort.Reason), Message: utf8Only(t.Abort.Message), Service: t.Abort.Service, Retry: t.Abort.Retry}
	}
	if w := t.WaitsFor; w != nil {
		out.WaitsFor = &assentv1.LockWait{Key: w.Key, Mode: w.Mode, For: w.For}
	}
	for i := range t.Branches {
		b := &t.Branches[i]
		out.Branches[i] = &assentv1.Branch{
			Id: b.ID, Service: b.Service, State: branchStates.values[b.State], Vote: votes.values[b.Vote], Results: b.Results,
			Operations: b.Operations, Attempts: b.Attempts, LastError: utf8Only(b.LastError),
			Hazard: outcomes.values[b.Hazard], Resolution: utf8Only(b.Resolution), RetryAt: timestamp(b.RetryAt), Payloads: b.Payloads,
			Action: b.Action, When: whens.values[b.When], Result: b.Result, ResultsOmitted: b.Withheld || b.Omitted, FailingSince: timestamp(b.FailingSince),
			Order: b.Order, Queued: b.Queued,
		}
		if s := b.Settlement; s != nil {
			out.Branches[i].Settlement = &assentv1.Settlement{Outcome: outcomes.values[s.Outcome], Reason: utf8Only(s.Reason), At: timestamp(s.At)}
		}
	}
	return out
}

// retriedAge returns the age that a transaction inherited from the one it retries, or the zero time if it is
// not a retry.
func retriedAge(t *wire.Transaction) time.Time {
	if t.Age.Equal(t.Began) {
		return time.Time{}
	}
	return t.Age
}
