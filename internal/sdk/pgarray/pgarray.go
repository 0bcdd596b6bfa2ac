// Package pgarray writes PostgreSQL arrays in text format.
package pgarray

import "slices"

// Append adds an element to an array, and returns the complete array. A nil array is empty, and a nil element is NULL.
func Append(array, element []byte) []byte {
	array = slices.Grow(array, len(element)+len(`{"\"}`)) // a bytea has one character to escape
	if len(array) == 0 {
		array = append(array, '{')
	} else {
		array[len(array)-1] = ','
	}
	if element == nil {
		return append(array, "NULL}"...)
	}
	array = append(array, '"')
	for _, c := range element {
		if c == '"' || c == '\\' {
			array = append(array, '\\')
		}
		array = append(array, c)
	}
	return append(array, '"', '}')
}
