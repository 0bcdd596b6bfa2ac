package rest

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

var decodeOptions = json.RejectUnknownMembers(true)

// Decode strictly decodes a request's JSON. Unknown and duplicate fields, trailing data, invalid UTF-8
// and wrong types are rejected with a *reason.Error that names the field. Field names are
// case-sensitive.
func Decode(data []byte, into any, options ...json.Options) error {
	data = bytes.TrimPrefix(data, byteOrderMark)
	err := json.Unmarshal(data, into, append(options, decodeOptions)...)
	if err == nil {
		return nil
	}
	if semantic, ok := errors.AsType[*json.SemanticError](err); ok {
		return semanticError(semantic)
	}
	return syntaxError(data, err)
}

func semanticError(err *json.SemanticError) error {
	field := fieldPath(err.JSONPointer)
	var known *reason.Error
	switch {
	case errors.As(err.Err, &known):
		known.Message = fmt.Sprintf("field %q: %s", field, known.Message)
		return known.About(field)
	case errors.Is(err.Err, json.ErrUnknownName):
		return reason.New(reason.UnknownField, unknownFieldHint(err.GoType), "field %q is not known", field).About(field)
	case field == "":
		return reason.New(reason.InvalidJSON, "send one JSON object", "the body is %s where an object is expected", kindName(err.JSONKind))
	case errors.Is(err.Err, strconv.ErrRange):
		return reason.New(reason.InvalidField, "see docs/reference/api.md for its limits",
			"field %q: %s is out of range", field, err.JSONValue).About(field)
	}
	want := wantedKind(err.GoType)
	code := reason.InvalidField
	if labels := jsontext.Pointer("/labels"); labels.Contains(err.JSONPointer) { // a label may be named like a field
		code = reason.InvalidLabel
	} else if c, ok := codeOfField[err.JSONPointer.LastToken()]; ok {
		code = c
	}
	return reason.New(code, "write "+want, "field %q is %s where %s is expected", field, kindName(err.JSONKind), want).About(field)
}

// unknownFieldHint lists the fields of the struct in which an unknown field was found.
func unknownFieldHint(t reflect.Type) string {
	var names []string
	if t != nil && t.Kind() == reflect.Struct {
		for _, f := range reflect.VisibleFields(t) {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		return "remove it; no fields are valid here"
	}
	return "remove or rename it; field names are case-sensitive, and these are valid here: " + strings.Join(names, ", ")
}

// codeOfField gives a field with the wrong type the same reason code as one with an invalid value.
var codeOfField = map[string]reason.Code{
	"id": reason.InvalidID, "key": reason.InvalidKey,
	"prepare": reason.InvalidURL, "commit": reason.InvalidURL, "rollback": reason.InvalidURL, "status": reason.InvalidURL,
	"do": reason.InvalidURL, "undo": reason.InvalidURL, "validate": reason.InvalidURL, "run": reason.InvalidURL,
	"execute": reason.InvalidURL, "in_doubt": reason.InvalidURL,
	"vote": reason.InvalidURL, "batch": reason.InvalidURL,
}

// byteOrderMark is what some editors prepend to UTF-8. RFC 8259 allows a parser to ignore it.
var byteOrderMark = []byte("\ufeff")

func syntaxError(data []byte, err error) error {
	var syntax *jsontext.SyntacticError
	if !errors.As(err, &syntax) {
		return reason.New(reason.InvalidJSON, "send one JSON object", "the body is not JSON: %v", err)
	}
	if bytes.IndexByte(data[:min(len(data), 4)], 0) >= 0 { // JSON in UTF-8 never contains a NUL
		return reason.New(reason.InvalidJSON, "save it as UTF-8", "the body is UTF-16 or UTF-32")
	}
	field := fieldPath(syntax.JSONPointer)
	if m := inPayload.FindString(string(syntax.JSONPointer) + "/"); m != "" && !errors.Is(err, io.ErrUnexpectedEOF) {
		return PayloadError(data, err, fieldPath(jsontext.Pointer(strings.TrimSuffix(m, "/"))))
	}
	switch {
	case errors.Is(err, jsontext.ErrDuplicateName):
		return reason.New(reason.InvalidJSON, "specify each field only once", "field %q appears twice", field).About(field)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return reason.New(reason.InvalidJSON, "send one complete JSON object", "the JSON ends too early, at byte %d", syntax.ByteOffset)
	}
	at := min(int(syntax.ByteOffset), len(data))
	return reason.New(reason.InvalidJSON, hintAt(data[at:]),
		"the body is not JSON: %v at byte %d, line %d", syntax.Err, at, 1+bytes.Count(data[:at], []byte("\n"))).About(field)
}

var inPayload = regexp.MustCompile(`^/(operations/\d+|check)/payload/`)

// PayloadError reports the position in data at which a payload is invalid JSON. It quotes nothing from
// the payload, not even a name, because errors end up in logs.
func PayloadError(data []byte, err error, field string) error {
	at := 0
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		at = min(int(syntax.ByteOffset), len(data))
	}
	fault, hint := "is not JSON in UTF-8", hintAt(data[at:])
	if errors.Is(err, jsontext.ErrDuplicateName) {
		fault, hint = "has a duplicate name", "specify each field only once"
	}
	return reason.New(reason.InvalidJSON, hint, "field %q %s, at byte %d, line %d",
		field, fault, at, 1+bytes.Count(data[:at], []byte("\n"))).About(field)
}

// hintAt returns a hint for the common mistake that the text at a syntax error suggests.
func hintAt(fault []byte) string {
	r, size := utf8.DecodeRune(fault)
	switch {
	case size == 0:
	case strings.ContainsRune("“”„‘’«»'", r):
		return "use straight double quotes"
	case r == ',':
		return "remove the comma after the last value"
	case r == '/', r == '#':
		return "remove the comment: JSON does not allow comments"
	case r == '`':
		return "remove the Markdown lines around the JSON"
	case strings.ContainsRune("NITF", r):
		return "use true, false, null or a number: JSON has no True, None, NaN or Infinity"
	case r > '~' && r != utf8.RuneError && (unicode.IsSpace(r) || unicode.Is(unicode.Cf, r)):
		return "the text has a space or invisible character that JSON does not allow, perhaps copied from a web page: retype it"
	}
	return "send one JSON object in UTF-8, and nothing after it"
}

// fieldPath formats a JSON pointer in the familiar form operations[0].payload.
func fieldPath(p jsontext.Pointer) string {
	var b strings.Builder
	for token := range p.Tokens() {
		if _, err := strconv.Atoi(token); err == nil && b.Len() > 0 {
			b.WriteString("[" + token + "]")
			continue
		}
		if b.Len() > 0 {
			b.WriteByte('.')
		}
		b.WriteString(token)
	}
	const maxBytes = 200 // clients can send names of any length
	if b.Len() > maxBytes {
		return strings.ToValidUTF8(b.String()[:maxBytes], "") + "..."
	}
	return b.String()
}

func kindName(k jsontext.Kind) string {
	switch k {
	case 'n':
		return "null"
	case 't', 'f':
		return "a boolean"
	case '"':
		return "a string"
	case '0':
		return "a number"
	case '{', '}':
		return "an object"
	case '[', ']':
		return "an array"
	}
	return "something else"
}

func wantedKind(t reflect.Type) string {
	if t == nil {
		return "another type"
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t.Kind() { //nolint:exhaustive // the kinds that requests have
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "a boolean"
	case reflect.Int, reflect.Int32, reflect.Int64:
		return "an integer"
	case reflect.Uint32, reflect.Uint64:
		return "an integer of 0 or more"
	case reflect.Slice:
		if t == reflect.TypeFor[[]byte]() {
			return "a file's content in base64"
		}
		return "an array"
	case reflect.Struct, reflect.Map:
		return "an object"
	}
	return "another type"
}
