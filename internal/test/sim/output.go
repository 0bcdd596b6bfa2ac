package sim

import (
	"flag"
	"math"
	"reflect"
)

var hashesFlag = flag.Bool("hashes", false, "print a hash of everything that each seed's shards put out, for scripts/compare.sh")

// MixOutput adds a shard's output, such as a Ready, to the run's trace hash. Hashing every field is slow, so MixOutput
// does nothing without the flag -hashes.
func (w *World) MixOutput(output any) {
	if *hashesFlag {
		w.Mix(hashValue(reflect.ValueOf(output)))
	}
}

// hashValue hashes a value by content, so that the hash survives a refactoring. A struct is hashed by the names and
// values of its exported fields. The order of fields, embedding, and the names of types do not count. Zero and empty
// values hash to 0, so a new field changes a hash only where the field is set.
func hashValue(v reflect.Value) (sum uint64) {
	switch kind := v.Kind(); {
	case v.IsZero():
	case kind == reflect.Pointer, kind == reflect.Interface:
		return hashValue(v.Elem())
	case kind == reflect.Struct:
		return hashFields(v)
	case kind == reflect.String:
		return hashBytes(v.String())
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return hashBytes(v.Bytes())
	case kind == reflect.Slice, kind == reflect.Array:
		for i := range v.Len() {
			sum = combine(sum, hashValue(v.Index(i)))
		}
	case kind == reflect.Map:
		for key, value := range v.Seq2() {
			sum += combine(hashValue(key), hashValue(value))
		}
	case kind == reflect.Bool:
		return 1
	case v.CanUint():
		return v.Uint()
	case v.CanInt():
		return uint64(v.Int())
	case v.CanFloat():
		return math.Float64bits(v.Float())
	default:
		panic("cannot hash a value of type " + v.Type().String())
	}
	return sum
}

func hashFields(v reflect.Value) (sum uint64) {
	for i := range v.NumField() {
		value := v.Field(i)
		if value.IsZero() {
			continue
		}
		switch field := v.Type().Field(i); {
		case field.Anonymous:
			sum += hashValue(value)
		case field.IsExported():
			if hash := hashValue(value); hash != 0 {
				sum += combine(hashBytes(field.Name), hash)
			}
		}
	}
	return sum
}

func hashBytes[T string | []byte](data T) (sum uint64) {
	for i := range len(data) {
		sum = combine(sum, uint64(data[i]))
	}
	return sum
}

// combine hashes an ordered pair.
func combine(first, second uint64) uint64 {
	const odd = 0x9e3779b97f4a7c15 // multiplying by an odd number loses no bits
	product := ((first+1)*odd ^ second) * odd
	return product ^ product>>32
}
