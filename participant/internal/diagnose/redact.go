package diagnose

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/participant/internal/mysql"
	"github.com/assent-tx/assent/participant/internal/postgres"
)

const (
	hidden         = "[hidden]"
	minHiddenBytes = 4 // shorter values would match almost any text
	maxLoggedBytes = 4 << 10
)

// quotesData lists the SQLSTATE prefixes whose messages quote values or statements: data exceptions,
// constraint violations, syntax errors and errors raised by functions.
var quotesData = []string{"22", "23", "42601", "P0"}

// HideServerMessage returns the text of err without a database's message that may quote data.
func HideServerMessage(err error) string {
	text, state := err.Error(), postgres.SQLState(err)
	if postgres.Raised(err) || slices.ContainsFunc(quotesData, func(class string) bool { return strings.HasPrefix(state, class) }) {
		text = strings.ReplaceAll(text, postgres.ServerMessage(err), hidden+" (SQLSTATE "+state+")")
	}
	if e := mysql.FieldsOf(err); e.QuotesData() {
		text = strings.ReplaceAll(text, e.Text, hidden+" (error "+strconv.Itoa(e.Number)+", SQLSTATE "+e.State+")")
	}
	return text
}

// PublicPhrases returns the parts of an error's text that may be shown although they quote a payload, such as the name of a
// topic.
func PublicPhrases(err error) []string {
	var public interface{ PublicPhrases() []string }
	if errors.As(err, &public) {
		return public.PublicPhrases()
	}
	return nil
}

// HidePayloads removes the payloads, and the values in them, from text. A value stays where it is part of a public phrase.
func HidePayloads(text string, payloads []json.RawMessage, public ...string) string {
	for _, payload := range payloads {
		text = hide(text, string(payload))
	}
	if len(text) > maxLoggedBytes {
		// The text is too long to search for every value, and truncating the text could leave half of a value.
		return hidden + " (an error of " + strconv.Itoa(len(text)) + " bytes)"
	}
	found := slices.Clone(public)
	for _, payload := range payloads {
		var value any
		d := json.NewDecoder(bytes.NewReader(payload))
		d.UseNumber()
		_ = d.Decode(&value) // invalid JSON has no values
		found = appendQuoted(found, text, value)
	}
	slices.SortFunc(found, func(a, b string) int { return len(b) - len(a) }) // longest first: one may contain another
	var pairs []string
	for _, value := range found {
		if slices.Contains(public, value) {
			pairs = append(pairs, value, value)
		} else {
			pairs = append(pairs, value, hidden)
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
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
