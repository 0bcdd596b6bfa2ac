package remote

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
)

// reportsError reports whether a member of a JSON object indicates failure, as gateways and frameworks do even with
// status 200. Do not add shapes: one that means failure in one API means success in another, and such a false match
// repeats a charge or a message for ever. Actions describe their bodies instead.
//
// Package protoschema keeps the members with these names when it cannot decode a whole response.
func reportsError(name, value []byte) bool {
	switch strings.ToLower(string(name)) {
	case "error", "errors":
		return hasErrorText(value)
	case "success", "ok":
		return bareText(value) == "false"
	case "code", "status", "statuscode", "status_code":
		text := bareText(value)
		code, err := strconv.Atoi(text)
		return err == nil && code >= 400 && code <= 599 || slices.Contains([]string{"error", "fail", "failed"}, text)
	}
	return false
}

// suggestsError reports whether a member indicates failure unless another member states a success. Many APIs fill
// errorMessage in every response, with a text such as "No Error".
func suggestsError(name, value []byte) bool {
	return strings.EqualFold(string(name), "errorMessage") && hasErrorText(value)
}

// successStatement collects what the members of a JSON object say in favor of a success.
type successStatement struct {
	explicit    bool
	zeroCode    bool // errorCode is 0
	otherStatus bool // status is something like "declined"
}

func (s *successStatement) note(name, value []byte) {
	switch strings.ToLower(string(name)) {
	case "success", "ok":
		s.explicit = s.explicit || bareText(value) == "true"
	case "status":
		switch bareText(value) {
		case "success", "succeeded":
			s.explicit = true
		case "ok", "200": // this may only mean that the request was understood
		default:
			s.otherStatus = true
		}
	case "errorcode":
		s.zeroCode = bareText(value) == "0"
	}
}

// holds reports whether the object states a success. An error code of zero may be a field that the sender has not set. So it
// yields to the status, and never counts in gRPC, where the two cannot be told apart.
func (s *successStatement) holds(isGRPC bool) bool {
	return s.explicit || s.zeroCode && !s.otherStatus && !isGRPC
}

func hasErrorText(value []byte) bool {
	return !emptyValue(value) && !slices.Contains([]string{"null", "false", "0", "ok", "success", "none"}, bareText(value))
}

// bareText returns a JSON value in lower case and without its quotes.
func bareText(value []byte) string { return strings.ToLower(strings.Trim(string(value), `"`)) }

// emptyValue reports whether a valid JSON value is null, false, zero or has no content.
func emptyValue(value []byte) bool {
	switch value[0] {
	case '{', '[':
		return len(bytes.TrimSpace(value[1:len(value)-1])) == 0
	case '"':
		return len(value) == 2
	case 'n', 'f':
		return true
	}
	number, err := strconv.ParseFloat(string(value), 64)
	return err == nil && number == 0
}
