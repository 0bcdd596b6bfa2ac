package participant

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

const (
	hidden         = "[hidden]"
	minHiddenBytes = 4 // shorter values would match almost any text
	maxLoggedBytes = 4 << 10
)

// quotesData lists the SQLSTATE prefixes whose messages quote values or statements: data exceptions,
// constraint violations, syntax errors and errors raised by functions.
var quotesData = []string{"22", "23", "42601", "P0"}

// Redact returns the text of err in a form that is safe to log. It removes the call's payloads, the values
// in them, and database messages that may quote data. c may be nil.
func (c *Call) Redact(err error) string {
	text, state := err.Error(), sqlState(err)
	if raised(err) || slices.ContainsFunc(quotesData, func(class string) bool { return strings.HasPrefix(state, class) }) {
		text = strings.ReplaceAll(text, serverMessage(err), hidden+" (SQLSTATE "+state+")")
	}
	if e := asMySQLError(err); e.quotesData() {
		text = strings.ReplaceAll(text, e.text, hidden+" (error "+strconv.Itoa(e.number)+", SQLSTATE "+e.state+")")
	}
	if c == nil {
		return text
	}
	for _, payload := range c.Operations {
		text = hide(text, string(payload))
	}
	if len(text) > maxLoggedBytes { // too long to search for every value, and truncating could leave half of one
		return hidden + " (an error of " + strconv.Itoa(len(text)) + " bytes)"
	}
	var found []string
	for _, payload := range c.Operations {
		var value any
		d := json.NewDecoder(bytes.NewReader(payload))
		d.UseNumber()
		_ = d.Decode(&value) // invalid JSON has no values
		found = appendQuoted(found, text, value)
	}
	slices.SortFunc(found, func(a, b string) int { return len(b) - len(a) }) // longest first: one may contain another
	var pairs []string
	for _, value := range found {
		pairs = append(pairs, value, hidden)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// raised reports whether a PL/pgSQL function raised the error, in which case it may have any SQLSTATE.
// It uses reflection because the user chooses the driver; pgx and pq both have a Routine field.
func raised(err error) bool {
	var coded interface{ SQLState() string }
	if !errors.As(err, &coded) {
		return false
	}
	fields := reflect.Indirect(reflect.ValueOf(coded))
	return fields.Kind() == reflect.Struct && fields.FieldByName("Routine").String() == "exec_stmt_raise"
}

func hide(text, payload string) string {
	if len(payload) < minHiddenBytes {
		return text
	}
	return strings.ReplaceAll(text, payload, hidden)
}

// appendQuoted appends the strings and numbers of a JSON value that occur in text, verbatim or as
// formatted by %q.
func appendQuoted(found []string, text string, value any) []string {
	switch v := value.(type) {
	case map[string]any:
		for _, member := range v {
			found = appendQuoted(found, text, member)
		}
	case []any:
		for _, element := range v {
			found = appendQuoted(found, text, element)
		}
	case json.Number:
		return appendQuoted(found, text, v.String())
	case string:
		for _, form := range []string{v, strconv.Quote(v)} {
			if len(v) >= minHiddenBytes && strings.Contains(text, form) {
				found = append(found, form)
			}
		}
	}
	return found
}
