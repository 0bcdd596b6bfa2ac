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
	text := func() string { return strings.ToLower(strings.Trim(string(value), `"`)) }
	switch strings.ToLower(string(name)) {
	case "error", "errors", "errormessage":
		return !emptyValue(value) && !slices.Contains([]string{"null", "false", "0", "ok", "success", "none"}, text())
	case "success", "ok":
		return text() == "false"
	case "code", "status", "statuscode", "status_code":
		code, err := strconv.Atoi(text())
		return err == nil && code >= 400 && code <= 599 || slices.Contains([]string{"error", "fail", "failed"}, text())
	}
	return false
}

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
