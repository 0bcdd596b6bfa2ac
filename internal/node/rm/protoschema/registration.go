package protoschema

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxDescriptorBytes limits the pruned descriptors of one action.
const maxDescriptorBytes = 64 << 10

// Accept checks a gRPC action that is being registered, and replaces its descriptors with the part that it needs. Its
// errors are of type *reason.Error. Stored actions go only through Compile, so a stricter check cannot strand their calls.
func Accept(a *wire.Action) (*Schema, error) {
	if err := a.Check(); err != nil {
		return nil, err
	}
	s, err := Compile(a)
	if err != nil {
		return nil, err
	}
	if err := s.checkAny(a); err != nil {
		return nil, err
	}
	pruned, err := s.prune()
	if len(pruned) > maxDescriptorBytes {
		err = fmt.Errorf("the types that its methods use have %d bytes; at most %d are allowed", len(pruned), maxDescriptorBytes)
	}
	if err != nil {
		return nil, invalid(a, "descriptors", "make the set from a copy of the .proto file, without the fields that Assent does not need", err)
	}
	a.Descriptors = pruned
	if s, err = Compile(a); err != nil { // calls will use only what is stored
		return nil, err
	}
	if s.needsResult() && (a.Tombstone || len(a.Done) > 0) {
		return nil, invalid(a, "undo_request", `refer only to the payload, or omit "tombstone" and "done"`,
			errors.New(`it refers to the result, but with "tombstone" or "done", the undo may be sent without a result`))
	}
	return s, s.checkBodies(a)
}

// checkBodies rejects a description that no response can match. With such a description of a refusal, a declined card
// would count as charged.
func (s *Schema) checkBodies(a *wire.Action) error {
	for _, l := range []struct {
		field        string
		descriptions []string
		method       protoreflect.MethodDescriptor
	}{{"done_bodies", a.DoneBodies, s.do}, {"refused_bodies", a.RefusedBodies, s.do}, {"undone_bodies", a.UndoneBodies, s.undo}} {
		for i, description := range l.descriptions {
			if err := checkDescription(description, l.method.Output()); err != nil {
				return invalid(a, fmt.Sprintf("%s[%d]", l.field, i),
					"use the names of the .proto file for fields and enum values, put 64-bit integers in quotes, and name no google.protobuf.Any", err)
			}
		}
	}
	return nil
}

func checkDescription(description string, response protoreflect.MessageDescriptor) error {
	m, err := parse("it", []byte(description), response)
	if err != nil {
		return err
	}
	spelled, err := spell(m, nil)
	if err == nil && !wire.BodyMatches(spelled.Body, []string{description}) {
		return fmt.Errorf("it would never match, because such a response is spelled %s", spelled.Body)
	}
	return err
}

// invalid returns the error for one field of an action's registration.
func invalid(a *wire.Action, field, hint string, why error) error {
	return reason.InField(reason.New(reason.InvalidService, hint, "%.600v", why), "actions."+a.Name+"."+field)
}
