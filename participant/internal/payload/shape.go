package payload

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json/v2"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// kind says how a walk treats a value.
type kind uint8

const (
	scalar kind = iota
	opaque      // an interface, or a type with its own unmarshaler: it may use any part of the value
	list
	object // a struct or a map
)

// shape describes the JSON that a Go type takes. The shape of a recursive type has a cycle.
type shape struct {
	goType   reflect.Type // without pointers
	kind     kind
	nullable bool     // null is a value of the type, and does not just leave it zero
	fields   []*field // of a struct
	// element is the shape of a list's elements, or of the members of an object that match no field. If it is nil, those
	// members are unknown.
	element *shape
}

// field is a member that a struct names.
type field struct {
	name      []byte
	goType    reflect.Type
	shape     *shape
	index     int // in shape.fields
	required  bool
	exactCase bool

	depth  int // of embedding
	tagged bool
}

// match returns the field into which encoding/json decodes a member, or nil.
func match(fields []*field, name []byte) *field {
	for _, f := range fields {
		if bytes.Equal(f.name, name) {
			return f
		}
	}
	for _, f := range fields {
		if !f.exactCase && bytes.EqualFold(f.name, name) {
			return f
		}
	}
	return nil
}

type compiler struct {
	shapes map[reflect.Type]*shape
	err    error // the first
}

func (c *compiler) shapeOf(declared reflect.Type) *shape {
	if s := c.shapes[declared]; s != nil {
		return s
	}
	t := withoutPointers(declared)
	s := &shape{goType: t}
	c.shapes[declared] = s
	switch k := t.Kind(); {
	case k == reflect.Interface || hasUnmarshaler(t):
		s.kind = opaque
	case k == reflect.Struct:
		s.kind = object
		c.addFields(s)
	case k == reflect.Map:
		s.kind, s.element = object, c.shapeOf(t.Elem())
	case k == reflect.Slice || k == reflect.Array:
		s.kind, s.element = list, c.shapeOf(t.Elem())
	}
	s.nullable = slices.Contains(nilKinds, declared.Kind()) || s.kind == opaque && zeroIsNull(t)
	return s
}

var nilKinds = []reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface}

func (c *compiler) addFields(s *shape) {
	// The decoder checks a struct's tags when it first meets an object for it.
	if err := json.Unmarshal([]byte("{}"), reflect.New(s.goType).Interface(), options); err != nil {
		c.err = cmp.Or(c.err, fmt.Errorf("the type %v: %w", s.goType, err))
	}
	var rest reflect.Type
	s.fields, rest = fieldsOf(s.goType)
	for i, f := range s.fields {
		f.index, f.shape = i, c.shapeOf(f.goType)
	}
	if rest != nil {
		s.element = c.shapeOf(rest)
	}
}

// fieldsOf lists a struct's fields by the rules of encoding/json, shallowest first. If an embedded map or jsontext.Value
// collects all other members, rest is their type.
func fieldsOf(root reflect.Type) (fields []*field, rest reflect.Type) {
	type embedded struct {
		goType   reflect.Type
		depth    int
		optional bool // it is behind a pointer
		repeated bool // its own embedded structs are listed already
	}
	seen := map[reflect.Type]bool{root: true}
	for queue := []embedded{{goType: root}}; len(queue) > 0; queue = queue[1:] {
		parent := queue[0]
		for member := range parent.goType.Fields() {
			tag := member.Tag.Get("json")
			name, flagList, _ := strings.Cut(tag, ",")
			flags, t := strings.Split(flagList, ","), withoutPointers(member.Type)
			optional := parent.optional || member.Type.Kind() == reflect.Pointer
			switch embeds := name == "" && (member.Anonymous || slices.Contains(flags, "embed")); {
			case tag == "-", !member.IsExported() && !member.Anonymous:
			case !embeds:
				fields = append(fields, &field{
					name: []byte(cmp.Or(name, member.Name)), goType: member.Type, depth: parent.depth, tagged: name != "",
					required:  !optional && !slices.Contains(flags, "omitzero") && !slices.Contains(flags, "omitempty"),
					exactCase: slices.Contains(flags, "case:strict"),
				})
			case t.Kind() == reflect.Struct:
				if !parent.repeated {
					queue = append(queue, embedded{t, parent.depth + 1, optional, seen[t]})
				}
				seen[t] = true
			case t.Kind() == reflect.Map:
				rest = cmp.Or(rest, t.Elem())
			default:
				rest = cmp.Or(rest, t)
			}
		}
	}
	isHidden := func(f *field) bool { return slices.ContainsFunc(fields, f.yieldsTo) }
	return slices.DeleteFunc(slices.Clone(fields), isHidden), rest
}

// yieldsTo reports whether another field has the same name and at least the same precedence. Of two equals, neither counts.
func (f *field) yieldsTo(other *field) bool {
	return other != f && bytes.Equal(other.name, f.name) && (other.depth < f.depth || other.depth == f.depth && (other.tagged || !f.tagged))
}

func withoutPointers(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

func hasUnmarshaler(t reflect.Type) bool {
	switch reflect.New(t).Interface().(type) {
	case json.Unmarshaler, json.UnmarshalerFrom, encoding.TextUnmarshaler:
		return true
	}
	return false
}

// zeroIsNull reports whether a type encodes its zero value as null, as an optional value or a nullable decimal does.
func zeroIsNull(t reflect.Type) (null bool) {
	defer func() { _ = recover() }() // the type's marshaler may not expect a zero value
	text, err := json.Marshal(reflect.New(t).Interface(), options)
	return err == nil && isNull(text)
}
