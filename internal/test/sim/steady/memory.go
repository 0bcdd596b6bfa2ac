package steady

import "reflect"

// elements counts the elements of all maps and slices reachable from a value. It follows every field by
// reflection, so that no growing structure can be overlooked. A byte slice counts as one element, and the
// length of a string is ignored.
func elements(of any) int {
	seen := map[uintptr]bool{}
	n := 0
	var look func(v reflect.Value)
	look = func(v reflect.Value) {
		switch v.Kind() { //nolint:exhaustive // the other kinds contain no elements
		case reflect.Pointer:
			if !v.IsNil() && !seen[v.Pointer()] {
				seen[v.Pointer()] = true
				look(v.Elem())
			}
		case reflect.Interface:
			look(v.Elem())
		case reflect.Struct:
			for i := range v.NumField() {
				look(v.Field(i))
			}
		case reflect.Array, reflect.Slice:
			n += v.Len()
			if deep(v.Type().Elem()) {
				for i := range v.Len() {
					look(v.Index(i))
				}
			} else if v.Type().Elem().Kind() == reflect.Uint8 {
				n -= v.Len() - 1
			}
		case reflect.Map:
			n += v.Len()
			if deep(v.Type().Elem()) {
				for entries := v.MapRange(); entries.Next(); { // order does not matter: a sum
					look(entries.Value())
				}
			}
		}
	}
	look(reflect.ValueOf(of))
	return n
}

// deep reports whether values of type t can refer to further elements.
func deep(t reflect.Type) bool {
	switch t.Kind() { //nolint:exhaustive // the other kinds cannot
	case reflect.Pointer, reflect.Interface, reflect.Slice, reflect.Map:
		return true
	case reflect.Array:
		return deep(t.Elem())
	case reflect.Struct:
		for i := range t.NumField() {
			if deep(t.Field(i).Type) {
				return true
			}
		}
	}
	return false
}
