package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"

	"github.com/assent-tx/assent/internal/text/verbatim"
	"github.com/assent-tx/assent/participant/internal/payload"
)

// Each method in this file sets a function field to an adapter for a typed function, and remembers the payload's type
// for misfit.go. The package's documentation has the rules for those types.

// payloadTypes are the types of an operation's or an action's functions. They are nil for raw functions.
type payloadTypes struct {
	work             *payload.Type // of Prepare or Do
	commit, rollback *payload.Type
	undo, validate   *payload.Type
	result           *payload.Type // as the undo takes it
	err              error         // why one of the types cannot be used
}

// checked returns t, and keeps its error for New.
func (types *payloadTypes) checked(t *payload.Type) *payload.Type {
	types.err = errors.Join(types.err, t.Err())
	return t
}

// WithPrepare returns op with a typed Prepare, whose result is encoded as JSON. See Typed handlers in the package's
// documentation.
func (op Operation) WithPrepare[P, R any](prepare func(ctx context.Context, tx *sql.Tx, r Request, payload P) (R, error)) Operation {
	t := op.types.checked(payload.OfOperation[P]())
	op.types.work = t
	op.Prepare = func(ctx context.Context, tx *sql.Tx, r Request) (json.RawMessage, error) {
		p, misfit := decodePayload[P](ctx, t, "the operation", r.Payload)
		if misfit != nil {
			return nil, misfit.refusal()
		}
		return encodeResult(prepare(ctx, tx, r, p))
	}
	return op
}

// WithCommit returns op with a typed Commit. Its type must decode every payload that has been prepared, and may omit fields:
// the type of Prepare determines which fields are unknown.
func (op Operation) WithCommit[P any](commit func(ctx context.Context, tx *sql.Tx, r Request, payload P) error) Operation {
	op.types.commit = op.types.checked(payload.OfOperation[P]())
	op.Commit = finisher(op.types.commit, "the commit", commit)
	return op
}

// WithRollback is like WithCommit, for Rollback.
func (op Operation) WithRollback[P any](rollback func(ctx context.Context, tx *sql.Tx, r Request, payload P) error) Operation {
	op.types.rollback = op.types.checked(payload.OfOperation[P]())
	op.Rollback = finisher(op.types.rollback, "the rollback", rollback)
	return op
}

func finisher[P any](
	t *payload.Type, handler string, finish func(context.Context, *sql.Tx, Request, P) error,
) func(context.Context, *sql.Tx, Request) error {
	return func(ctx context.Context, tx *sql.Tx, r Request) error {
		p, misfit := decodePayload[P](ctx, t, handler, r.Payload)
		if misfit != nil {
			return misfit
		}
		return finish(ctx, tx, r, p)
	}
}

// WithDo returns a with a typed Do, whose result is encoded as JSON. See Typed handlers in the package's documentation.
func (a Action) WithDo[P, R any](do func(ctx context.Context, tx *sql.Tx, payload P) (R, error)) Action {
	a.Do = doer(&a.types, do)
	return a
}

// WithUndo returns a with a typed Undo. Its types may omit fields of Do's payload and result. So give it only the fields
// that it needs: it can then still undo pending work after Do has got a new required field.
func (a Action) WithUndo[P, R any](undo func(ctx context.Context, tx *sql.Tx, payload P, result R) error) Action {
	a.Undo = undoer(&a.types, undo)
	return a
}

// WithValidate returns a with a typed Validate. A payload that its type cannot decode is refused.
func (a Action) WithValidate[P any](validate func(ctx context.Context, payload P) error) Action {
	a.Validate = validator(&a.types, validate)
	return a
}

// WithDo is like Action.WithDo.
func (a ExternalAction) WithDo[P, R any](do func(ctx context.Context, call ExternalCall, payload P) (R, error)) ExternalAction {
	raw := doer(&a.types, do)
	a.Do = func(ctx context.Context, call ExternalCall) (json.RawMessage, error) {
		return raw(ctx, call, call.Payload)
	}
	return a
}

// WithUndo is like Action.WithUndo.
func (a ExternalAction) WithUndo[P, R any](undo func(ctx context.Context, call ExternalCall, payload P, result R) error) ExternalAction {
	raw := undoer(&a.types, undo)
	a.Undo = func(ctx context.Context, call ExternalCall, result json.RawMessage) error {
		return raw(ctx, call, call.Payload, result)
	}
	return a
}

// WithValidate is like Action.WithValidate.
func (a ExternalAction) WithValidate[P any](validate func(ctx context.Context, payload P) error) ExternalAction {
	a.Validate = validator(&a.types, validate)
	return a
}

// doer adapts a typed Do. C is *sql.Tx or ExternalCall.
func doer[C, P, R any](
	types *payloadTypes, do func(context.Context, C, P) (R, error),
) func(context.Context, C, json.RawMessage) (json.RawMessage, error) {
	t := types.checked(payload.Of[P]())
	types.work = t
	return func(ctx context.Context, call C, text json.RawMessage) (json.RawMessage, error) {
		p, misfit := decodePayload[P](ctx, t, "the action", text)
		if misfit != nil {
			return nil, misfit.refusal()
		}
		return encodeResult(do(ctx, call, p))
	}
}

// undoer adapts a typed Undo. C is *sql.Tx or ExternalCall.
func undoer[C, P, R any](
	types *payloadTypes, undo func(context.Context, C, P, R) error,
) func(context.Context, C, json.RawMessage, json.RawMessage) error {
	t, resultType := types.checked(payload.Of[P]()), types.checked(payload.Of[R]())
	types.undo, types.result = t, resultType
	return func(ctx context.Context, call C, text, result json.RawMessage) error {
		p, misfit := decodePayload[P](ctx, t, "the undo", text)
		if misfit != nil {
			return misfit
		}
		r, misfit := decodeResult(resultType, "the undo", orNull(result))
		if misfit != nil {
			return misfit
		}
		return undo(ctx, call, p, *r.(*R))
	}
}

func validator[P any](types *payloadTypes, validate func(context.Context, P) error) func(context.Context, json.RawMessage) error {
	t := types.checked(payload.Of[P]())
	types.validate = t
	return func(ctx context.Context, text json.RawMessage) error {
		p, misfit := decodePayload[P](ctx, t, "the validation", text)
		if misfit != nil {
			return misfit.refusal()
		}
		return validate(ctx, p)
	}
}

// decodePayload returns the value that was decoded when the call was judged, or else decodes text.
func decodePayload[P any](ctx context.Context, t *payload.Type, handler string, text json.RawMessage) (p P, misfit *misfitError) {
	decoded := takeDecoded(ctx, t, text)
	if decoded == nil {
		var err error
		if decoded, _, err = t.Decode(text); err != nil {
			return p, undecodable(handler, err)
		}
	}
	return *decoded.(*P), nil
}

func decodeResult(t *payload.Type, handler string, text json.RawMessage) (any, *misfitError) {
	value, err := t.DecodeResult(text)
	if err != nil {
		return nil, &misfitError{text: "invalid result: " + handler + " " + err.Error()}
	}
	return value, nil
}

func encodeResult[R any](result R, err error) (json.RawMessage, error) {
	if err != nil {
		return nil, err
	}
	text, err := verbatim.JSON(&result)
	if err != nil {
		return nil, fmt.Errorf("encode the result: %w", err)
	}
	return text, nil
}

var placeholder = regexp.MustCompile(`\{([^{}]*)\}`)

// completeParams returns params, and the parameters that locks use but params lacks. It derives no others. Each change
// of a declaration takes one of the service's eight versions, and can lock the whole service during a rollout.
func (types *payloadTypes) completeParams(params map[string]string, locks []LockTemplate) (map[string]string, error) {
	if types.err != nil || types.work == nil {
		return params, types.err
	}
	all := make(map[string]string)
	maps.Copy(all, params)
	for _, l := range locks {
		for _, found := range placeholder.FindAllStringSubmatch(l.Key, -1) {
			name := found[1]
			if all[name] == "" {
				all[name] = types.work.Param(name)
			}
			if all[name] == "" {
				return nil, fmt.Errorf("the lock %q uses %q, but the payload's type has no such string, number, boolean or UUID: "+
					"add the field, or declare it in Params", l.Key, name)
			}
		}
	}
	return all, nil
}
