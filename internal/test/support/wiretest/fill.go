package wiretest

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"reflect"
	"strings"
	"time"
)

// Fill returns a message with every field set. Each value depends only on the field's JSON name and type,
// so it is the same in every version, even if other fields are added. Numbers are near the maximum of their
// type, so that narrowing the type is detected.
func Fill[T any]() T {
	var m T
	fill("", reflect.ValueOf(&m).Elem())
	return m
}

func fill(at string, v reflect.Value) {
	h := fnv.New32a()
	_, _ = h.Write([]byte(at))
	n := h.Sum32() % 1_000_000
	switch v.Type() {
	case reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1_700_000_000+int64(n), int64(n)).UTC()))
		return
	case reflect.TypeFor[json.RawMessage]():
		v.SetBytes(fmt.Appendf(nil, "%q", at))
		return
	case reflect.TypeFor[[]byte]():
		v.SetBytes([]byte(at))
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		fillFields(at, v)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(at, v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(at, v.Index(0))
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(at+".key", key)
		fill(at+".value", value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Array: // an ID, which must be a valid UUIDv7
		for i := range v.Len() {
			v.Index(i).SetUint(uint64(byte(n >> (i % 3 * 8))))
		}
		v.Index(6).SetUint(0x7a)
		v.Index(8).SetUint(0x8b)
	case reflect.String:
		v.SetString(at)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Uint8:
		v.SetUint(200 + uint64(n%50))
	case reflect.Uint32:
		v.SetUint(4_000_000_000 + uint64(n))
	case reflect.Uint64:
		v.SetUint(18_000_000_000_000_000_000 + uint64(n))
	case reflect.Float64:
		v.SetFloat(float64(n) + 0.5)
	case reflect.Int, reflect.Int64:
		v.SetInt(9_000_000_000_000_000_000 + int64(n))
	default:
		panic(fmt.Sprintf("%s: no value is known for a %s", at, v.Type()))
	}
}

func fillFields(at string, v reflect.Value) {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case name == "-" || !f.IsExported() && !f.Anonymous:
			continue
		case f.Anonymous && name == "": // an embedded struct's fields are encoded inline
			fill(at, v.Field(i))
			continue
		case name == "":
			name = f.Name
		}
		fill(strings.TrimPrefix(at+"."+name, "."), v.Field(i))
	}
}
