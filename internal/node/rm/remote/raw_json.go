package remote

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"sync"
)

// rawReader reads valid JSON without decoding it. The values that it returns alias the input.
type rawReader struct {
	jsontext.Decoder
	source bytes.Buffer
	input  []byte
}

var rawReaders = sync.Pool{New: func() any { return new(rawReader) }}

// asEncodingJSON makes a decoder accept all that json.Valid does. The callers have their own rules for duplicates.
var asEncodingJSON = []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)}

func newRawReader(valid []byte) *rawReader {
	r := rawReaders.Get().(*rawReader)
	r.input, r.source = valid, *bytes.NewBuffer(valid)
	r.Reset(&r.source, asEncodingJSON...)
	return r
}

func (r *rawReader) release() { rawReaders.Put(r) }

// value returns the next name or value.
func (r *rawReader) value() ([]byte, error) {
	value, err := r.ReadValue() // valid only until the next read
	end := int(r.InputOffset())
	return r.input[end-len(value) : end], err
}

// eachMember calls f with each name and raw value of an object. The input must be valid JSON.
func eachMember(valid []byte, f func(name, value []byte) error) error {
	r := newRawReader(valid)
	defer r.release()
	if open, err := r.ReadToken(); err != nil || open.Kind() != '{' {
		return errors.New("not a JSON object")
	}
	for r.PeekKind() != '}' {
		name, err := r.value()
		if err != nil {
			return err
		}
		value, err := r.value()
		if err != nil {
			return err
		}
		if err := f(unquoteBytes(name), value); err != nil {
			return err
		}
	}
	return nil
}

// elements returns the raw elements of a list. The input must be valid JSON.
func elements(valid []byte) (list [][]byte, err error) {
	r := newRawReader(valid)
	defer r.release()
	if open, err := r.ReadToken(); err != nil || open.Kind() != '[' {
		return nil, errors.New("not a list")
	}
	for r.PeekKind() != ']' {
		value, err := r.value()
		if err != nil {
			return nil, err
		}
		list = append(list, value)
	}
	return list, nil
}

// replaceScalars returns valid JSON in which each name, string and number is replaced by what f returns for its raw text.
// All other bytes stay as they are.
func replaceScalars(valid []byte, f func(raw []byte) []byte) []byte {
	r := newRawReader(valid)
	defer r.release()
	replaced, copied := make([]byte, 0, len(valid)), 0
	for {
		var raw []byte
		var err error
		if kind := r.PeekKind(); kind == '"' || kind == '0' {
			raw, err = r.value()
		} else {
			_, err = r.ReadToken()
		}
		if err != nil { // at the end of the input
			return append(replaced, valid[copied:]...)
		}
		if raw != nil {
			end := int(r.InputOffset())
			replaced = append(append(replaced, valid[copied:end-len(raw)]...), f(raw)...)
			copied = end
		}
	}
}

// unquote decodes a valid JSON string. Bytes that are not UTF-8 become U+FFFD.
func unquote(quoted []byte) string {
	var short [64]byte
	text, _ := jsontext.AppendUnquote(short[:0], quoted) // the error only reports such bytes
	return string(text)
}

// unquoteBytes is like unquote, but a string without escapes keeps its bytes, and is not copied.
func unquoteBytes(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') >= 0 {
		return []byte(unquote(quoted))
	}
	return quoted[1 : len(quoted)-1]
}

// quote encodes a JSON string. Bytes that are not UTF-8 become U+FFFD.
func quote[Text string | []byte](text Text) []byte {
	quoted, _ := jsontext.AppendQuote(nil, text) // the error only reports such bytes
	return quoted
}
