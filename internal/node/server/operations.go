package server

import (
	"encoding/json/jsontext"
	"fmt"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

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
	at := fmt.Sprintf("operations[%d]", i)
	if err := noUnknown(m, at); err != nil {
		return b, err
	}
	b = rest.OperationBody{
		Service: m.GetService(),
		Payload: m.GetPayload(),
		Action:  m.GetAction(),
		Name:    m.GetName(),
		Order:   optional(m.GetOrder()),
	}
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
	b.Locks, err = lockBodies(m.GetLocks(), at)
	return b, err
}

func operation(b *rest.OperationBody, i int, names *operationNames, op *wire.Operation) error {
	at := func(rest string) string { return "operations[" + strconv.Itoa(i) + "]" + rest }
	if err := wire.CheckServiceName(b.Service); err != nil {
		return reason.InField(err, at(".service"))
	}
	op.Service = b.Service
	own := b.When == "own" || b.When == "own_xa"
	if own {
		if err := checkOwn(b, i); err != nil {
			return err
		}
	}
	if err := action(b, i, op); err != nil {
		return err
	}
	if err := names.resolve(b, i, op); err != nil {
		return err
	}
	var err error
	if !own {
		if op.Payload, err = compactPayload(b.Payload, at(".payload")); err != nil {
			return err
		}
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

// checkOwn rejects the fields that do not apply to an own branch. A payload of null counts as absent, because
// some clients cannot omit it.
func checkOwn(b *rest.OperationBody, i int) error {
	var field string
	switch {
	case len(b.Payload) > 0 && string(b.Payload) != "null":
		field = "payload"
	case b.Action != "":
		field = "action"
	case len(b.After) > 0:
		field = "after"
	case b.Name != "":
		field = "name"
	default:
		return nil
	}
	return reason.InField(reason.New(reason.InvalidField, "omit it: the client does the work itself",
		"an own branch has only a service and locks"), operationField(i, field))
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
