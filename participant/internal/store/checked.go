package store

import (
	"bytes"
	"encoding/json"
	"slices"
)

// An operation is checked if its prepare is known to have dropped none of its payload's fields. In the column operations
// of a prepared row, a tab follows each such payload. Older versions skip the tab as white space, and never write it.
const checkedMark = "\t"

// MarkChecked returns the stored form of a checked operation.
func MarkChecked(payload json.RawMessage) json.RawMessage {
	return slices.Concat(payload, json.RawMessage(checkedMark))
}

// CutChecked returns the payload of a stored operation, and reports whether the operation is checked.
func CutChecked(stored json.RawMessage) (payload json.RawMessage, checked bool) {
	return bytes.CutSuffix(stored, []byte(checkedMark))
}

// DecodeOperations is like DecodeList, but keeps the marks of checked operations.
func DecodeOperations(encoded []byte) ([]json.RawMessage, error) {
	list, err := DecodeList(encoded)
	_, rest, _ := bytes.Cut(encoded, []byte("["))
	for i, payload := range list {
		rest = bytes.TrimLeft(rest, ", \t\r\n")[len(payload):]
		if bytes.HasPrefix(rest, []byte(checkedMark)) {
			list[i] = append(payload, checkedMark...)
		}
	}
	return list, err
}
