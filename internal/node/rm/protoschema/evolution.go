package protoschema

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Extends returns an error unless the do's request and response differ from those in old only by added fields and enum
// values. Every payload and result that was stored under old then keeps its meaning. Types may be renamed, since
// neither JSON nor the wire format has their names. The undo's messages are never stored, so they may change freely.
func (s *Schema) Extends(old *Schema) error {
	c := comparison{}
	return cmp.Or(c.messages(old.do.Input(), s.do.Input()), c.messages(old.do.Output(), s.do.Output()))
}

// comparison holds the pairs of messages that have been visited, because a message may contain itself.
type comparison map[[2]protoreflect.FullName]bool

func (c comparison) messages(old, now protoreflect.MessageDescriptor) error {
	pair := [2]protoreflect.FullName{old.FullName(), now.FullName()}
	if c[pair] {
		return nil
	}
	c[pair] = true
	if (isWellKnown(old) || isWellKnown(now)) && old.FullName() != now.FullName() {
		return fmt.Errorf("%s has been replaced by %s", old.FullName(), now.FullName())
	}
	for i := range now.RequiredNumbers().Len() {
		if number := now.RequiredNumbers().Get(i); !old.RequiredNumbers().Has(number) {
			return fmt.Errorf("the field %s has become required", now.Fields().ByNumber(number).FullName())
		}
	}
	for i := range old.Fields().Len() {
		f := old.Fields().Get(i)
		if err := c.fields(f, now.Fields().ByName(f.Name())); err != nil {
			return err
		}
	}
	return nil
}

// fields compares two versions of a field. now is nil if the field is gone.
func (c comparison) fields(old, now protoreflect.FieldDescriptor) error {
	switch {
	case now == nil || now.JSONName() != old.JSONName():
		return fmt.Errorf("the field %s has been removed or renamed", old.FullName())
	case now.Number() != old.Number():
		return fmt.Errorf("the field %s has another number", old.FullName())
	case now.Kind() != old.Kind() || now.IsList() != old.IsList() || now.IsMap() != old.IsMap():
		return fmt.Errorf("the field %s has changed from %s to %s", old.FullName(), typeOf(old), typeOf(now))
	case now.HasPresence() != old.HasPresence() || oneofName(now) != oneofName(old):
		return fmt.Errorf(`the field %s has gained or lost "optional", or has another oneof`, old.FullName())
	case !now.Default().Equal(old.Default()):
		return fmt.Errorf("the field %s has another default", old.FullName())
	case old.Message() != nil:
		return c.messages(old.Message(), now.Message())
	case old.Enum() != nil:
		for i := range old.Enum().Values().Len() {
			v := old.Enum().Values().Get(i)
			if same := now.Enum().Values().ByName(v.Name()); same == nil || same.Number() != v.Number() {
				return fmt.Errorf("the enum value %s has been removed, renamed or renumbered", v.FullName())
			}
		}
	}
	return nil
}

func oneofName(f protoreflect.FieldDescriptor) protoreflect.Name {
	if o := f.ContainingOneof(); o != nil && !o.IsSynthetic() {
		return o.Name()
	}
	return ""
}

// isWellKnown reports whether a message's JSON form may be something other than an object of its fields. A Timestamp
// and a Duration, for example, have the same fields but different strings.
func isWellKnown(m protoreflect.MessageDescriptor) bool {
	return m.ParentFile().Package() == "google.protobuf" && m.Name() != "Empty"
}
