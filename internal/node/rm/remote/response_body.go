package remote

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"unicode/utf8"

	"github.com/assent-tx/assent/internal/protocol/refusal"
)

// responseBody holds the response fields that the participant contract defines. A nil field was absent.
type responseBody struct {
	vote, outcome, reason, message, execution *string
	executed, retryable                       *bool
	code                                      string           // empty if it is invalid
	position                                  refusal.Position // unknown if it is invalid
	results                                   [][]byte         // raw; they alias the body
}

// parseResponseBody parses the known fields of a JSON object strictly, and ignores the others. Names are
// case-sensitive. A known field with the wrong type is an error, and so is one that is repeated with a
// different value, except for results. encoding/json would accept "Vote" as a vote, and given both
// "no" and "yes" it would use the last.
func parseResponseBody(body []byte) (responseBody, error) {
	var a responseBody
	body = withoutMark(body)
	if !json.Valid(body) {
		return a, errors.New("not valid JSON")
	}
	return a, eachMember(body, func(name, value []byte) error {
		switch string(name) {
		case "vote":
			return once(&a.vote, "vote", value)
		case "outcome":
			return once(&a.outcome, "outcome", value)
		case "reason":
			return once(&a.reason, "reason", value)
		case "message":
			return once(&a.message, "message", value)
		case "execution":
			return once(&a.execution, "execution", value)
		case "executed":
			return onceBool(&a.executed, "executed", value)
		case "retryable":
			return onceBool(&a.retryable, "retryable", value)
		case "code": // some services send another kind of code, such as a number, which must not void their vote
			if value[0] == '"' {
				a.code = refusal.Accept(unquote(value))
			}
		case "position": // as with a code, an invalid one does not void the vote
			if index, err := strconv.Atoi(string(value)); err == nil {
				a.position = refusal.At(index)
			}
		case "results":
			if value[0] != '[' {
				return errors.New("results: not a list")
			}
			a.results = nil
			eachElement(value, func(v []byte) { a.results = append(a.results, v) })
		}
		return nil
	})
}

// withoutMark strips the byte order mark that some libraries prepend to all text.
func withoutMark(body []byte) []byte { return bytes.TrimPrefix(body, []byte("\ufeff")) }

// once sets *field to the string in value; null counts as absent.
func once(field **string, name string, value []byte) error {
	if string(value) == "null" {
		return nil
	}
	if value[0] != '"' {
		return fmt.Errorf("%s: not a string", name)
	}
	s := unquote(value)
	if *field != nil && **field != s {
		return fmt.Errorf("%s: given twice with different values", name)
	}
	*field = &s
	return nil
}

// onceBool is once for a boolean.
func onceBool(field **bool, name string, value []byte) error {
	var b bool
	switch string(value) {
	case "null":
		return nil
	case "true":
		b = true
	case "false":
	default:
		return fmt.Errorf("%s: not true or false", name)
	}
	if *field != nil && **field != b {
		return fmt.Errorf("%s: given twice with different values", name)
	}
	*field = &b
	return nil
}

// eachMember calls f with each name and raw value of an object. The input must be valid JSON.
func eachMember(valid []byte, f func(name, value []byte) error) error {
	at := skipSpace(valid, 0)
	if valid[at] != '{' {
		return errors.New("not a JSON object")
	}
	for at = skipSpace(valid, at+1); valid[at] != '}'; {
		end := valueEnd(valid, at)
		name := valid[at+1 : end-1]
		if bytes.IndexByte(name, '\\') >= 0 {
			name = []byte(unquote(valid[at:end]))
		}
		at = skipSpace(valid, skipSpace(valid, end)+1) // past the colon
		end = valueEnd(valid, at)
		if err := f(name, valid[at:end]); err != nil {
			return err
		}
		at = skipSpace(valid, end)
		if valid[at] == ',' {
			at = skipSpace(valid, at+1)
		}
	}
	return nil
}

// eachElement calls f with every raw element of a valid JSON list.
func eachElement(list []byte, f func(value []byte)) {
	for at := skipSpace(list, 1); list[at] != ']'; {
		end := valueEnd(list, at)
		f(list[at:end])
		at = skipSpace(list, end)
		if list[at] == ',' {
			at = skipSpace(list, at+1)
		}
	}
}

func skipSpace(b []byte, at int) int {
	for at < len(b) && (b[at] == ' ' || b[at] == '\t' || b[at] == '\n' || b[at] == '\r') {
		at++
	}
	return at
}

// valueEnd returns the index just past the value that starts at b[at]. b must be valid JSON.
func valueEnd(b []byte, at int) int {
	depth, inString := 0, false
	for ; at < len(b); at++ {
		switch c := b[at]; {
		case inString:
			if c == '\\' {
				at++
			} else if c == '"' {
				inString = false
				if depth == 0 {
					return at + 1
				}
			}
		case c == '"':
			inString = true
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			if depth == 0 { // end of the container that encloses a literal
				return at
			}
			depth--
			if depth == 0 {
				return at + 1
			}
		case depth == 0 && (c == ',' || c == ':' || c == ' ' || c == '\t' || c == '\n' || c == '\r'):
			return at
		}
	}
	return at
}

// unquote decodes a valid JSON string.
func unquote(quoted []byte) string {
	inner := quoted[1 : len(quoted)-1]
	if bytes.IndexByte(inner, '\\') < 0 && utf8.Valid(inner) {
		return string(inner)
	}
	var s string
	_ = json.Unmarshal(quoted, &s) // cannot fail on valid input
	return s
}
