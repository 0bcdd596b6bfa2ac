package server

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// An empty operation takes three bytes in a request, and hundreds once it is decoded. The limits on bytes therefore do not
// bound a request's memory, and this file counts the elements of its lists before they are built.
//
// The ceilings here are beyond what any node accepts. A request that exceeds only this node's --max-operations or --max-keys
// is still decoded, because it may repeat a request that another node has accepted; see wire.Submission.Refusal.

// element is a kind of list element.
type element uint8

const (
	operationElement element = iota
	keyElement
	declarationElement // an action or an operation in a registration
	templateElement    // a lock in such a declaration
	elementKinds
)

var ceilings = [elementKinds]struct {
	limit       int
	code        reason.Code
	field, noun string
	hint        string
}{
	operationElement: {
		wire.MaxOperationsSetting, reason.TooManyOperations, "operations", "operations",
		"split the work, or put more of it into one payload",
	},
	keyElement: {
		wire.MaxKeysSetting, reason.TooManyKeys, "locks", "keys",
		"declare fewer keys: a key covers every key below it",
	},
	declarationElement: {1024, reason.InvalidService, "operations", "actions and operations", "divide them among several services"},
	templateElement:    {16_384, reason.InvalidService, "operations", "locks", "declare fewer locks: a key covers every key below it"},
}

// counts has the number of elements of each kind that a request has had so far.
type counts [elementKinds]int

func (c *counts) add(kind element) error {
	ceiling := &ceilings[kind]
	if c[kind]++; c[kind] <= ceiling.limit {
		return nil
	}
	return reason.New(ceiling.code, ceiling.hint, "the request has more than %d %s, which no node accepts", ceiling.limit, ceiling.noun).
		Exceeds(ceiling.field, ceiling.limit)
}

// decodeRequest is rest.Decode, but stops at a ceiling.
func decodeRequest(data []byte, into any) error {
	if bytes.Count(data, []byte("{"))+bytes.Count(data, []byte("null")) <= wire.MaxOperationsSetting { // below the lowest ceiling
		return rest.Decode(data, into)
	}
	c, lock := new(counts), keyElement
	if _, registers := into.(*rest.PutServiceBody); registers {
		lock = templateElement // the library takes a LockTemplate for a LockBody, because one converts to the other
	}
	return rest.Decode(data, into, json.WithUnmarshalers(json.JoinUnmarshalers(
		counting[rest.OperationBody](c, operationElement),
		counting[rest.LockBody](c, lock), counting[rest.ServiceLockBody](c, keyElement),
		counting[rest.Action](c, declarationElement), counting[rest.Declaration](c, declarationElement),
	)))
}

// counting counts each T, and leaves its decoding to the library.
func counting[T any](c *counts, kind element) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(*jsontext.Decoder, *T) error {
		if err := c.add(kind); err != nil {
			return err
		}
		return errors.ErrUnsupported
	})
}

// countedMessage is a gRPC request that the codec decodes only if it is below the ceilings. Otherwise the codec sets err,
// because gRPC would report an error from the codec as internal.
type countedMessage struct {
	proto.Message
	err error
}

// elementOfField lists the repeated fields of gRPC requests whose elements count.
var elementOfField = map[protoreflect.FullName]element{
	"assent.v1.SubmitTransactionRequest.operations": operationElement,
	"assent.v1.EnlistOperationsRequest.operations":  operationElement,
	"assent.v1.Operation.locks":                     keyElement,
	"assent.v1.StepOperation.locks":                 keyElement,
	"assent.v1.DecidedBy.locks":                     keyElement,
	"assent.v1.EnlistOperationsRequest.locks":       keyElement,
	"assent.v1.AcquireLocksRequest.locks":           keyElement,
	"assent.v1.PutServiceRequest.actions":           declarationElement,
	"assent.v1.PutServiceRequest.operations":        declarationElement,
	"assent.v1.Action.locks":                        templateElement,
	"assent.v1.Declaration.locks":                   templateElement,
}

// addMessage counts the elements in an encoded message. It leaves malformed bytes for the decoder to report.
func (c *counts) addMessage(message protoreflect.MessageDescriptor, data []byte) error {
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeField(data)
		if size < 0 {
			return nil
		}
		field, encoded := message.Fields().ByNumber(number), data[:size]
		data = data[size:]
		// Foreign messages such as Struct can nest without end, and have no elements that count.
		if kind != protowire.BytesType || field == nil || field.Message() == nil || field.Message().ParentFile() != message.ParentFile() {
			continue
		}
		if counted, ok := elementOfField[field.FullName()]; ok {
			if err := c.add(counted); err != nil {
				return err
			}
		}
		_, _, tagSize := protowire.ConsumeTag(encoded)
		nested, _ := protowire.ConsumeBytes(encoded[tagSize:])
		if err := c.addMessage(field.Message(), nested); err != nil {
			return err
		}
	}
	return nil
}
