package server

import (
	"context"
	"strconv"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

func beginTransaction(s *Server, ctx context.Context, r *request) (any, error) {
	var b rest.BeginBody
	if err := r.decodeIfAny(&b); err != nil {
		return nil, err
	}
	begin, err := s.limits.beginning(&b, traceOf(r.Header))
	if err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Begin(ctx, begin))
}

func (v *transactionService) BeginTransaction(ctx context.Context, r *assentv1.BeginTransactionRequest) (*assentv1.Transaction, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	b := &rest.BeginBody{ID: optional(r.GetId()), RetryOf: optional(r.GetRetryOf())}
	var err error
	if b.Timeout, err = duration(r.GetTimeout(), "timeout"); err != nil {
		return nil, err
	}
	if b.IdleTimeout, err = duration(r.GetIdleTimeout(), "idle_timeout"); err != nil {
		return nil, err
	}
	if c := r.GetCheck(); c != nil {
		if err := noUnknown(c, "check"); err != nil {
			return nil, err
		}
		b.Check = &rest.CheckBody{Service: c.GetService(), Action: c.GetAction(), Payload: c.GetPayload()}
	}
	begin, err := v.s.limits.beginning(b, traceOfCall(ctx))
	if err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Begin(ctx, begin))
}

func (l *Limits) beginning(b *rest.BeginBody, traceParent string) (wire.Beginning, error) {
	begin := wire.Beginning{TraceParent: traceParent}
	if b.ID != nil {
		if err := checkID(*b.ID); err != nil {
			return begin, err
		}
		begin.ID = *b.ID
	}
	if b.RetryOf != nil {
		if err := checkID(*b.RetryOf); err != nil {
			return begin, reason.InField(err, "retry_of")
		}
		begin.RetryOf = *b.RetryOf
	}
	var err error
	longest := l.MaxInteractiveTimeout
	if b.Check != nil {
		longest = wire.MaxSagaTime // a transaction with a check can contain only actions
		if begin.Check, err = validateCheck(b.Check); err != nil {
			return begin, err
		}
	}
	if begin.Timeout, err = within(b.Timeout, "timeout", l.MinTimeout, longest); err != nil {
		return begin, err
	}
	begin.IdleTimeout, err = within(b.IdleTimeout, "idle_timeout", l.MinIdleTimeout, l.MaxTimeout)
	return begin, err
}

// optional converts an optional string to a pointer, which is nil if the string is empty.
func optional(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

func enlistOperations(s *Server, ctx context.Context, r *request) (any, error) {
	id := r.PathValue("id")
	if err := checkID(id); err != nil {
		return nil, err
	}
	var b rest.EnlistBody
	if err := r.decode(&b); err != nil {
		return nil, err
	}
	step, err := s.limits.step(&b)
	if err != nil {
		return nil, err
	}
	t, err := s.coordinator.Enlist(ctx, id, step)
	if err != nil {
		return nil, withTransaction(&t, err)
	}
	results, ok := allEmbeddable(t.StepResults, maxDepth)
	return &rest.EnlistAnswer{Transaction: new(transactionJSON(&t, maxDepth)), Results: results, ResultsOmitted: !ok}, nil
}

func (v *transactionService) EnlistOperations(ctx context.Context, r *assentv1.EnlistOperationsRequest) (*assentv1.EnlistOperationsResponse, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	b := &rest.EnlistBody{Step: r.GetStep(), StepKey: optional(r.GetStepKey()), Operations: make([]rest.OperationBody, len(r.GetOperations()))}
	var err error
	for i, op := range r.GetOperations() {
		if b.Operations[i], err = operationBody(op, i); err != nil {
			return nil, err
		}
	}
	if b.Locks, err = serviceLocks(r.GetLocks()); err != nil {
		return nil, err
	}
	step, err := v.s.limits.step(b)
	if err != nil {
		return nil, err
	}
	t, err := v.s.coordinator.Enlist(ctx, r.GetId(), step)
	if err != nil {
		return nil, withTransaction(&t, err)
	}
	out := &assentv1.EnlistOperationsResponse{Transaction: transactionProto(&t)}
	for _, result := range t.StepResults {
		out.Results = append(out.Results, orNull(result))
	}
	return out, nil
}

// orNull returns JSON null for an empty result. An operation that did not run immediately has no result.
func orNull(v []byte) []byte {
	if len(v) == 0 {
		return []byte("null")
	}
	return v
}

func acquireLocks(s *Server, ctx context.Context, r *request) (any, error) {
	id := r.PathValue("id")
	if err := checkID(id); err != nil {
		return nil, err
	}
	var b rest.LocksBody
	if err := r.decode(&b); err != nil {
		return nil, err
	}
	step, err := s.limits.lockStep(&b)
	if err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Enlist(ctx, id, step))
}

func (v *transactionService) AcquireLocks(ctx context.Context, r *assentv1.AcquireLocksRequest) (*assentv1.Transaction, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	locks, err := serviceLocks(r.GetLocks())
	if err != nil {
		return nil, err
	}
	step, err := v.s.limits.lockStep(&rest.LocksBody{Step: r.GetStep(), StepKey: optional(r.GetStepKey()), Locks: locks})
	if err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Enlist(ctx, r.GetId(), step))
}

// step validates a step and converts it to the coordinator's type. Payloads are compacted in place.
func (l *Limits) step(b *rest.EnlistBody) (wire.Step, error) {
	s := wire.Step{Operations: make([]wire.StepOperation, len(b.Operations))}
	if err := setStepID(&s, b.Step, b.StepKey); err != nil {
		return s, err
	}
	if len(b.Operations) == 0 {
		return s, reason.New(reason.EmptyOperations, "specify at least one operation; to only acquire locks, use …/locks", "the step has no operations").About("operations")
	}
	keys := len(b.Locks)
	var names operationNames
	for i := range b.Operations {
		op := &b.Operations[i]
		keys += len(op.Locks)
		if err := operation(op, i, &names, &s.Operations[i].Operation); err != nil {
			return s, err
		}
		switch op.When {
		case "", "prepare", "after_commit":
		case "now":
			s.Operations[i].Now = true
		default:
			return s, reason.InField(reason.NotOneOf(op.When, "now", "prepare", "after_commit"), operationField(i, "when"))
		}
	}
	if n := len(b.Operations); n > l.MaxOperations {
		s.Refusal = reason.New(reason.TooManyOperations, "use several steps", "the step has %d operations; at most %d are allowed", n, l.MaxOperations).Exceeds("operations", l.MaxOperations)
	}
	return s, l.stepLocks(b.Locks, keys, &s)
}

func (l *Limits) lockStep(b *rest.LocksBody) (wire.Step, error) {
	var s wire.Step
	if err := setStepID(&s, b.Step, b.StepKey); err != nil {
		return s, err
	}
	if len(b.Locks) == 0 {
		return s, reason.New(reason.EmptyOperations, `specify at least one: {"step":1,"locks":[{"service":"...","key":"..."}]}`, "the step has no locks").About("locks")
	}
	return s, l.stepLocks(b.Locks, len(b.Locks), &s)
}

const (
	// maxStep keeps step numbers within a signed 32-bit integer, which every language supports. The node
	// assigns higher numbers to steps that are identified by a key.
	maxStep         = 1<<31 - 1
	maxStepKeyBytes = 128
)

// setStepID validates and sets the step's number or key. Exactly one of them must be given.
func setStepID(s *wire.Step, number uint32, key *string) error {
	switch {
	case key == nil && (number == 0 || number > maxStep):
		return reason.InField(reason.New(reason.InvalidField, "number the steps of a transaction 1, 2, 3, …", "%d is not a valid step number", number), "step")
	case key == nil:
		s.Number = number
		return nil
	case number != 0:
		return reason.InField(reason.New(reason.InvalidField, "omit one of the two", "a step cannot have both a number and a key"), "step_key")
	}
	plain := len(*key) > 0 && len(*key) <= maxStepKeyBytes
	for i := range len(*key) {
		plain = plain && (*key)[i] > ' ' && (*key)[i] < 0x7f
	}
	if !plain {
		return reason.InField(reason.New(reason.InvalidField, "1 to "+strconv.Itoa(maxStepKeyBytes)+" visible ASCII characters", "%.40q is not a valid step key", *key), "step_key")
	}
	s.Key = *key
	return nil
}

func commitTransaction(s *Server, ctx context.Context, r *request) (any, error) {
	id := r.PathValue("id")
	if err := checkID(id); err != nil {
		return nil, err
	}
	var b rest.CommitBody
	if err := r.decodeIfAny(&b); err != nil {
		return nil, err
	}
	wait, err := parseWait(b.Wait)
	if err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Commit(ctx, id, wait))
}

func (v *transactionService) CommitTransaction(ctx context.Context, r *assentv1.CommitTransactionRequest) (*assentv1.Transaction, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	name, err := waitModes.read(r.GetWait(), "wait")
	if err != nil {
		return nil, err
	}
	wait, err := parseWait(name)
	if err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Commit(ctx, r.GetId(), wait))
}

func heartbeatTransaction(s *Server, ctx context.Context, r *request) (any, error) {
	id := r.PathValue("id")
	if err := checkID(id); err != nil {
		return nil, err
	}
	if err := r.decodeIfAny(&struct{}{}); err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Heartbeat(ctx, id))
}

func (v *transactionService) HeartbeatTransaction(ctx context.Context, r *assentv1.HeartbeatTransactionRequest) (*assentv1.Transaction, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Heartbeat(ctx, r.GetId()))
}
