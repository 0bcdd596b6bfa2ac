package protoschema

import (
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// Response is a method's response as JSON. Its two texts differ only in unset fields, such as an optional bool,
// and in omissions.
type Response struct {
	// Result is for the client and the undo. It has null for an unset field, so a field is missing only if it was not
	// registered at the time, or had no JSON form.
	Result []byte
	// Body is for the rules for bodies. An unset scalar has its default value there, as in a generated getter. Otherwise
	// a server that declines by leaving "success" unset would match no description of a refusal.
	Body []byte
	// NoError means that any field named "error" has its zero value, although JSON may spell that as "NONE" or "0".
	NoError bool
}

// DoResponse decodes the response of the do. With an error there is no Result. There is still a Body, unless the error
// affects a field that the rules for bodies read.
func (s *Schema) DoResponse(encoded []byte) (Response, error) {
	return decode(encoded, s.do.Output(), s.doBodies, s.references())
}

// UndoResponse decodes the response of the undo.
func (s *Schema) UndoResponse(encoded []byte) (Response, error) {
	return decode(encoded, s.undo.Output(), s.undoBodies, nil)
}

// decodeAll omits the values that have no JSON form. It fails if one of the descriptions or references uses such a value.
func decodeAll(encoded []byte, d protoreflect.MessageDescriptor, descriptions []string, references []reference) (Response, error) {
	notValid := func(why error) error {
		return fmt.Errorf("the response is not a valid %s: %w", d.FullName(), plain(why))
	}
	m := dynamicpb.NewMessage(d)
	if err := fromWire.Unmarshal(encoded, m); err != nil {
		return Response{}, notValid(err)
	}
	r, why := spell(m, nil)
	if why == nil {
		return r, nil
	}
	omitted := omit(m)
	r, err := spell(m, omitted)
	switch {
	case err != nil, isWellKnown(d), slices.ContainsFunc(descriptions, omitted.affectDescription):
		return Response{}, notValid(why)
	case slices.ContainsFunc(references, omitted.affectReference):
		r.Result = nil
		return r, notValid(why)
	}
	return r, nil
}

// spell converts a response to JSON. It modifies m.
func spell(m *dynamicpb.Message, omitted omissions) (r Response, err error) {
	d := m.Descriptor()
	if f := d.Fields().ByName("error"); f != nil {
		_, hadValue := omitted["error"]
		r.NoError = !hadValue && (!m.Has(f) || m.Get(f).Equal(m.NewField(f)))
	}
	r.Result, err = toJSON.Marshal(m)
	r.Body = r.Result
	if err != nil || !fillDefaults(m) && len(omitted) == 0 {
		return r, err
	}
	r.Body, err = toJSON.Marshal(m)
	r.Result, r.Body = withNulls(r.Result, d, omitted, ""), withNulls(r.Body, d, omitted, omittedValue)
	return r, err
}

// fillDefaults gives each unset scalar outside a oneof its default value. It reports whether any field was unset.
func fillDefaults(m protoreflect.Message) (anyUnset bool) {
	for i := range m.Descriptor().Fields().Len() {
		switch f := m.Descriptor().Fields().Get(i); {
		case f.HasPresence() && !m.Has(f):
			anyUnset = true
			if f.Message() == nil && oneofName(f) == "" {
				m.Set(f, m.NewField(f))
			}
		case isObject(f):
			anyUnset = fillDefaults(m.Get(f).Message()) || anyUnset
		}
	}
	return anyUnset
}

// withNulls adds the unset fields to the JSON of a message. The library's own option for that leaves out optional
// fields and oneofs. An omitted field gets the placeholder, or is removed if the placeholder is empty.
func withNulls(text []byte, d protoreflect.MessageDescriptor, omitted omissions, placeholder string) []byte {
	var members map[string]json.RawMessage
	if isWellKnown(d) || json.Unmarshal(text, &members) != nil {
		return text
	}
	out := []byte{'{'}
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		value := members[f.TextName()]
		switch within, affected := omitted[f.TextName()]; {
		case affected && within == nil:
			value = []byte(placeholder)
		case value == nil && !nullIsAValue(f):
			value = []byte("null")
		case isObject(f):
			value = withNulls(value, f.Message(), within, placeholder)
		}
		if len(value) == 0 {
			continue
		}
		if len(out) > 1 {
			out = append(out, ',')
		}
		out = fmt.Appendf(out, "%q:%s", f.TextName(), value)
	}
	return append(out, '}')
}

// isObject reports whether a field's JSON form is one object with the fields of a message.
func isObject(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && f.Cardinality() != protoreflect.Repeated && !isWellKnown(f.Message())
}

// nullIsAValue reports whether null would set the field, rather than leave it unset.
func nullIsAValue(f protoreflect.FieldDescriptor) bool {
	return typeOf(f) == valueType || typeOf(f) == "google.protobuf.NullValue"
}
