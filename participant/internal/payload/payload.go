// Package payload decodes JSON into a handler's type, and finds what encoding/json would hide: the fields that it
// drops, and the fields that it leaves zero.
//
//	Go type ── once ──► shape ─┐
//	payload ───────────────────┴─► walk ──► unknown fields, or the first missing field
//	        └─► json.Unmarshal ──► the value
//
// The option RejectUnknownMembers cannot replace the walk. It stops at the first field, rejects a null, and does not
// notice a missing field. The walk only skims the text, so it costs less than the validation pass of encoding/json,
// which Decode turns off.
//
// shape.go compiles types, walk.go compares a payload with a shape, and scan.go skims JSON.
package payload

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"uuid"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// options are those of encoding/json, except that errors have a position, and that an array takes no surplus elements.
var options = json.JoinOptions(
	jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false), jsonv1.UnmarshalArrayFromAnyLength(false))

// opField is the member of a payload that names its operation.
const opField = "op"

// Type is a compiled Go type. It is immutable.
type Type struct {
	goType reflect.Type
	root   *shape
	err    error

	skipsOp bool // "op" is no unknown field, although the type does not name it
	cutsOp  bool // and the type would receive it anyway, as a map would
}

// Of compiles the type of an action's payload, or of a result.
func Of[T any]() *Type {
	c := compiler{shapes: map[reflect.Type]*shape{}}
	goType := reflect.TypeFor[T]()
	root := c.shapeOf(goType)
	return &Type{goType: goType, root: root, err: c.err}
}

// OfOperation compiles the type of an operation's payload. Unless the type has a field for "op", it does not see that member.
func OfOperation[T any]() *Type {
	t := Of[T]()
	if target := withoutPointers(t.goType); target.Kind() == reflect.Struct {
		if fields, _ := fieldsOf(target); match(fields, []byte(opField)) != nil {
			return t
		}
	}
	t.skipsOp, t.cutsOp = true, t.root.kind == opaque || t.root.kind == object && t.root.element != nil
	return t
}

// Err returns why no payload can be decoded into the type, such as a malformed tag.
func (t *Type) Err() error { return t.err }

// Inspectable reports whether the type shows which fields its handler gets. A struct does, even with an embedded map. A map,
// an interface and a type with its own unmarshaler do not, and neither does a nil Type, which stands for a raw handler.
func (t *Type) Inspectable() bool {
	return t != nil && t.root.kind != opaque && t.root.goType.Kind() != reflect.Map
}

// Decode returns a pointer to the decoded value, and the paths of the fields that the value lacks. A null is decoded
// into a struct as an empty object. The error continues a sentence about the handler, and quotes no value.
func (t *Type) Decode(text []byte) (value any, unknown []string, err error) {
	switch {
	case t.cutsOp:
		text = withoutMember(text, opField)
	case t.root.kind == object && t.root.goType.Kind() == reflect.Struct && isNull(text):
		text = []byte("{}")
	}
	value = reflect.New(t.goType).Interface()
	if err := json.Unmarshal(text, value, options); err != nil {
		return nil, nil, t.explain(err)
	}
	w := t.walk(text)
	if w.missing != nil {
		return nil, nil, w.missing
	}
	return value, w.unknown, nil
}

// DecodeResult is like Decode, but ignores unknown fields, and leaves a pointer nil if the text is null.
func (t *Type) DecodeResult(text []byte) (value any, err error) {
	if t.goType.Kind() == reflect.Pointer && isNull(text) {
		return reflect.New(t.goType).Interface(), nil
	}
	value, _, err = t.Decode(text)
	return value, err
}

// Unknown returns the paths of the fields that decoding would drop, even if the text cannot be decoded. A nil Type drops none.
func (t *Type) Unknown(text []byte) []string {
	if t == nil {
		return nil
	}
	return t.walk(text).unknown
}

// explain replaces an error of the decoder, whose text may contain values and the keys of maps.
func (t *Type) explain(err error) error {
	mismatch, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return errors.New("cannot decode it: it is not valid JSON")
	}
	path, s := t.root.follow(mismatch.JSONPointer)
	if len(path) == 0 {
		return fmt.Errorf("cannot decode it as %v", s.goType)
	}
	return fmt.Errorf("cannot decode %s as %v", Quote(join(path)), s.goType)
}

// follow returns the path that a pointer describes, and the shape at its end.
func (s *shape) follow(pointer jsontext.Pointer) (path [][]byte, end *shape) {
	for token := range pointer.Tokens() {
		switch f := match(s.fields, []byte(token)); {
		case f != nil:
			path, s = append(path, []byte(token)), f.shape
		case s.element == nil:
			return path, s
		case s.kind == list:
			path, s = append(path, nil), s.element
		default:
			path, s = append(path, anyKey), s.element
		}
	}
	return path, s
}

// Quote returns a path as a text shows it.
func Quote(path string) string { return "'" + protocol.Clip(path, maxTokenBytes) + "'" }

// Op returns the operation that a payload names. Unlike a struct's field, it does not match the key "Op", for which the
// coordinator derives no locks.
func Op(text []byte) (name string, found bool) {
	var last []byte
	for key, value := range members(text) {
		if string(key) == opField {
			last = value
		}
	}
	err := jsonv1.Unmarshal(last, &name)
	return name, err == nil
}

// Param returns the declared type of a top-level field, or "" if the Go type does not imply one. A type with its own
// unmarshaler implies none, because the coordinator could not tell which texts it takes for the same value.
func (t *Type) Param(name string) string {
	f := match(t.root.fields, []byte(name))
	if f == nil {
		return ""
	}
	s, suffix := f.shape, ""
	if s.kind == list && s.element.goType.Kind() != reflect.Uint8 { // bytes are a string in base64
		s, suffix = s.element, "[]"
	}
	switch zero := reflect.Zero(s.goType); {
	case s.goType == reflect.TypeFor[uuid.UUID]():
		return "uuid" + suffix
	case s.goType == reflect.TypeFor[jsonv1.Number]():
		return "number" + suffix
	case s.kind != scalar:
		return ""
	case zero.CanInt(), zero.CanUint():
		return "integer" + suffix
	case zero.CanFloat():
		return "number" + suffix
	case zero.Kind() == reflect.String:
		return "string" + suffix
	case zero.Kind() == reflect.Bool:
		return "boolean" + suffix
	}
	return ""
}
