package protoschema

import (
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// Response is a method's response as JSON. Its two texts differ only in unset fields, such as an optional bool.
type Response struct {
	// Result is for the client and the undo. It has null for an unset field, so a field is missing only if it was not
	// registered at the time.
	Result []byte
	// Body is for the rules for bodies. An unset scalar has its default value there, as in a generated getter. Otherwise
	// a server that declines by leaving "success" unset would match no description of a refusal.
	Body []byte
	// NoError means that any field named "error" has its zero value, although JSON may spell that as "NONE" or "0".
	NoError bool
}

// DoResponse decodes the response of the do.
func (s *Schema) DoResponse(encoded []byte) (Response, error) { return decode(encoded, s.do.Output()) }

// UndoResponse decodes the response of the undo.
func (s *Schema) UndoResponse(encoded []byte) (Response, error) {
	return decode(encoded, s.undo.Output())
}

func decode(encoded []byte, d protoreflect.MessageDescriptor) (r Response, err error) {
	if err := checkSize("the response", encoded); err != nil {
		return r, err
	}
	m := dynamicpb.NewMessage(d)
	if err = fromWire.Unmarshal(encoded, m); err == nil {
		r, err = spell(m)
	}
	if err != nil {
		return Response{}, fmt.Errorf("the response is not a valid %s: %w", d.FullName(), plain(err))
	}
	return r, nil
}

// spell converts a response to JSON. It modifies m.
func spell(m *dynamicpb.Message) (r Response, err error) {
	if f := m.Descriptor().Fields().ByName("error"); f != nil {
		r.NoError = !m.Has(f) || m.Get(f).Equal(m.NewField(f))
	}
	r.Result, err = toJSON.Marshal(m)
	r.Body = r.Result
	if err != nil || !fillDefaults(m) {
		return r, err
	}
	r.Body, err = toJSON.Marshal(m)
	r.Result, r.Body = withNulls(r.Result, m.Descriptor()), withNulls(r.Body, m.Descriptor())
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

// withNulls adds the omitted fields to the JSON of a message. The library's own option for that leaves out optional
// fields and oneofs.
func withNulls(text []byte, d protoreflect.MessageDescriptor) []byte {
	var members map[string]json.RawMessage
	if isWellKnown(d) || json.Unmarshal(text, &members) != nil {
		return text
	}
	out := []byte{'{'}
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		value := members[f.TextName()]
		switch {
		case value == nil && nullIsAValue(f):
			continue
		case value == nil:
			value = []byte("null")
		case isObject(f):
			value = withNulls(value, f.Message())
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
	return typeOf(f) == "google.protobuf.Value" || typeOf(f) == "google.protobuf.NullValue"
}
