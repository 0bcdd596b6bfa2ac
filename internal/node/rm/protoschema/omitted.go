package protoschema

import (
	"encoding/json"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// omissions has the fields of one response whose values have no JSON form, such as a Timestamp that is out of range.
// A field's name maps to nil if the whole field is omitted, and otherwise to the omissions within the field.
type omissions map[string]omissions

// omittedValue stands for an omitted field in Response.Body, so that an omitted "error" is still an error.
const omittedValue = `"(no JSON form)"`

// omit clears the fields that have no JSON form. It clears a list or a map entirely, because a part would look complete.
func omit(m protoreflect.Message) omissions {
	omitted := omissions{}
	for f, v := range m.Range {
		if isObject(f) {
			if within := omit(v.Message()); len(within) > 0 {
				omitted[f.TextName()] = within
			}
			continue
		}
		alone := m.New()
		alone.Set(f, v)
		if _, err := toJSON.Marshal(alone.Interface()); err != nil {
			omitted[f.TextName()] = nil
			m.Clear(f)
		}
	}
	return omitted
}

// affectReference reports whether a reference would copy an incomplete value.
func (o omissions) affectReference(r reference) bool {
	for _, f := range r.path {
		within, affected := o[f.TextName()]
		if within == nil {
			return r.fromResult && affected
		}
		o = within
	}
	return r.fromResult && len(o) > 0
}

// affectDescription reports whether the description of a body names an omitted field.
func (o omissions) affectDescription(description string) bool {
	var members map[string]json.RawMessage
	if json.Unmarshal([]byte(description), &members) != nil {
		return false
	}
	for name, value := range members {
		if within, affected := o[name]; affected && (within == nil || within.affectDescription(string(value))) {
			return true
		}
	}
	return false
}
