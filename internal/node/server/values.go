package server

import "encoding/json/jsontext"

// REST responses embed results and payloads as raw JSON. One value that a parser rejects would
// make the whole response unreadable, so such values are left out and results_omitted is set.
// gRPC carries them as bytes and needs none of this.

// Limits of a value's nesting. Common JSON parsers stop at 512 or 1,000 levels, and some at 64.
// A list has the lower limit because it mixes the data of all clients.
const (
	maxDepth     = 500
	maxListDepth = 50
)

// embeddable returns v as valid JSON in UTF-8, or false if it is not JSON or is nested deeper
// than depth. Invalid bytes and unpaired surrogates in strings become U+FFFD. Empty stays nil.
func embeddable(v jsontext.Value, depth int) (_ jsontext.Value, ok bool) {
	switch {
	case len(v) == 0:
		return nil, true
	case deeperThan(v, depth):
		return nil, false
	case v.IsValid(jsontext.AllowDuplicateNames(true)):
		return v, true
	}
	repaired := v.Clone()
	if err := repaired.Format(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)); err != nil {
		return nil, false
	}
	return repaired, true
}

// allEmbeddable returns all values or none, because each belongs to the operation at its index.
func allEmbeddable(list [][]byte, depth int) (out []jsontext.Value, ok bool) {
	if len(list) == 0 {
		return nil, true
	}
	out = make([]jsontext.Value, len(list))
	for i, v := range list {
		out[i], ok = embeddable(v, depth)
		if !ok {
			return nil, false
		}
	}
	return out, true
}

// deeperThan reports whether arrays and objects are nested more than limit levels deep.
func deeperThan(v []byte, limit int) bool {
	if len(v) <= limit {
		return false
	}
	depth, inString := 0, false
	for i := 0; i < len(v); i++ {
		switch c := v[i]; {
		case c == '"':
			inString = !inString
		case inString:
			if c == '\\' {
				i++
			}
		case c == '[' || c == '{':
			depth++
			if depth > limit {
				return true
			}
		case c == ']' || c == '}':
			depth--
		}
	}
	return false
}
