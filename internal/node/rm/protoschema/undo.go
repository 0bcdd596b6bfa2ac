package protoschema

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// template is a compiled undo_request, such as {"charge_id":"{result.id}","reason":"ABORTED"}.
type template struct {
	constants  proto.Message
	references []reference
}

// reference copies a part of the payload or of the result to one field of the undo's request.
type reference struct {
	to         protoreflect.FieldDescriptor
	fromResult bool
	path       []protoreflect.FieldDescriptor // empty for the whole message
}

var (
	// validReference matches the JSON text of a reference.
	validReference = regexp.MustCompile(`^"\{((?:payload|result)(?:\.\w+)*)\}"$`)
	// mistypedReference matches JSON that was probably meant as a reference, such as "{response.id}" or "result.id". If
	// that were sent as a constant, the undo would look for the wrong charge.
	mistypedReference = regexp.MustCompile(`\{ *[\w$.]|"[$.<(]*(payload|result|request|response)\.\w`)
)

// compileTemplate returns nil if the undo can take the payload as it is.
func compileTemplate(text string, do protoreflect.MethodDescriptor, request protoreflect.MessageDescriptor) (*template, error) {
	if text == "" && request == do.Input() {
		return nil, nil
	}
	if text == "" {
		return nil, fmt.Errorf("it is required, because the undo takes a %s and the do a %s", request.FullName(), do.Input().FullName())
	}
	var members map[string]json.RawMessage
	if !jsontext.Value(text).IsValid() || json.Unmarshal([]byte(text), &members) != nil || members == nil {
		return nil, errors.New("it is not a JSON object with unique names")
	}
	t := &template{}
	var filled []reference // a constant is listed without a path
	for _, name := range slices.Sorted(maps.Keys(members)) {
		to, err := findField(request, name)
		if err != nil {
			return nil, err
		}
		r := reference{to: to}
		if match := validReference.FindSubmatch(members[name]); match != nil {
			if err := r.resolve(string(match[1]), do); err != nil {
				return nil, err
			}
			t.references = append(t.references, r)
			delete(members, name)
		} else if mistypedReference.Match(members[name]) {
			return nil, fmt.Errorf(`%s: a reference is "{payload.FIELD}" or "{result.FIELD}", as the whole value of a top-level field`, name)
		}
		if i := slices.IndexFunc(filled, r.overwrites); i >= 0 {
			return nil, fmt.Errorf("%s would overwrite %s", name, filled[i].to.Name())
		}
		filled = append(filled, r)
	}
	for i := range request.RequiredNumbers().Len() {
		f := request.Fields().ByNumber(request.RequiredNumbers().Get(i))
		if !slices.ContainsFunc(filled, func(r reference) bool { return r.to == f }) {
			return nil, fmt.Errorf("it lacks the required field %s", f.Name())
		}
	}
	constants, err := json.Marshal(members)
	if err == nil {
		t.constants, err = parse("it", constants, request)
	}
	return t, err
}

// findField accepts both names that a field has in JSON.
func findField(m protoreflect.MessageDescriptor, name string) (protoreflect.FieldDescriptor, error) {
	if f := cmp.Or(m.Fields().ByJSONName(name), m.Fields().ByTextName(name)); f != nil {
		return f, nil
	}
	return nil, fmt.Errorf("%s has no field %q", m.FullName(), name)
}

// resolve sets the reference's source from a text such as result.charge.id, and checks the source's type.
func (r *reference) resolve(source string, do protoreflect.MethodDescriptor) error {
	names := strings.Split(source, ".")
	r.fromResult = names[0] == "result"
	within := do.Input()
	if r.fromResult {
		within = do.Output()
	}
	sourceType := string(within.FullName())
	for _, name := range names[1:] {
		if within == nil {
			return fmt.Errorf("the type %s has no field %q", sourceType, name)
		}
		f, err := findField(within, name)
		if err != nil {
			return err
		}
		r.path = append(r.path, f)
		sourceType = typeOf(f)
		within = nil
		if f.Cardinality() != protoreflect.Repeated {
			within = f.Message()
		}
	}
	if sourceType != typeOf(r.to) {
		return fmt.Errorf("%s has the type %s, but %s has the type %s", r.to.Name(), typeOf(r.to), source, sourceType)
	}
	return nil
}

// overwrites reports whether two references may set the same field, or two fields of a oneof.
func (r reference) overwrites(other reference) bool {
	if !exclusive(r.to, other.to) {
		return r.to == other.to
	}
	// At most one of the two is copied if their sources are alternatives too.
	for i := range min(len(r.path), len(other.path)) {
		if r.path[i] != other.path[i] {
			return r.fromResult != other.fromResult || !exclusive(r.path[i], other.path[i])
		}
	}
	return true
}

// exclusive reports whether two fields are different members of one oneof.
func exclusive(a, b protoreflect.FieldDescriptor) bool {
	return a != b && a.ContainingOneof() != nil && a.ContainingOneof() == b.ContainingOneof()
}

// typeOf returns a field's type as a .proto file spells it.
func typeOf(f protoreflect.FieldDescriptor) string {
	name := f.Kind().String()
	switch {
	case f.IsMap():
		return "map<" + typeOf(f.MapKey()) + ", " + typeOf(f.MapValue()) + ">"
	case f.Message() != nil:
		name = string(f.Message().FullName())
	case f.Enum() != nil:
		name = string(f.Enum().FullName())
	}
	if f.IsList() {
		return "repeated " + name
	}
	return name
}

func (s *Schema) references() []reference {
	if s.template == nil {
		return nil
	}
	return s.template.references
}

// needsResult reports whether the undo's request refers to the do's response.
func (s *Schema) needsResult() bool {
	return slices.ContainsFunc(s.references(), func(r reference) bool { return r.fromResult })
}

// UndoRequest returns the encoded request of the undo. result is empty if the do's response is unknown. If a value is
// unknown, UndoRequest fails rather than leave its field empty.
func (s *Schema) UndoRequest(payload, result []byte) ([]byte, error) {
	if s.template == nil {
		return s.Request(payload)
	}
	request, err := parse("the payload", payload, s.do.Input())
	if err != nil {
		return nil, err
	}
	var response protoreflect.Message
	if s.needsResult() {
		if len(result) == 0 {
			return nil, errors.New("undo_request refers to the result of the do, which could not be stored")
		}
		if response, err = parse("the result", result, s.do.Output()); err != nil {
			return nil, err
		}
	}
	out := proto.Clone(s.template.constants)
	for _, r := range s.template.references {
		if !r.fromResult {
			r.copy(out.ProtoReflect(), request)
		} else if f := r.unstoredField(result); f != nil {
			return nil, fmt.Errorf("undo_request refers to %s, which had no JSON form or was added after this result was stored", f.FullName())
		} else {
			r.copy(out.ProtoReflect(), response)
		}
	}
	return toWire.Marshal(out)
}

// unstoredField returns the field on the reference's path that a stored result lacks, or nil. See Response.Result.
func (r reference) unstoredField(result []byte) protoreflect.FieldDescriptor {
	for _, f := range r.path {
		var members map[string]json.RawMessage
		if isWellKnown(f.ContainingMessage()) || json.Unmarshal(result, &members) != nil || members == nil {
			break
		}
		if result = members[f.TextName()]; result == nil && !nullIsAValue(f) {
			return f
		}
	}
	return nil
}

// copy leaves the target unset if the source is unset and declares no default. A zero is copied, since
// an unset amount may mean "everything".
func (r reference) copy(to, from protoreflect.Message) {
	v := protoreflect.ValueOfMessage(from)
	for _, f := range r.path {
		if f.HasPresence() && !f.HasDefault() && !v.Message().Has(f) {
			return
		}
		v = v.Message().Get(f)
	}
	switch { // Set panics if a list or a map belongs to another field
	case r.to.IsMap():
		for key, value := range v.Map().Range {
			to.Mutable(r.to).Map().Set(key, value)
		}
	case r.to.IsList():
		for i := range v.List().Len() {
			to.Mutable(r.to).List().Append(v.List().Get(i))
		}
	default:
		to.Set(r.to, v)
	}
}
