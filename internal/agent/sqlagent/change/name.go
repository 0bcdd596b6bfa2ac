package change

import (
	"errors"
	"regexp"
	"strings"
	"unicode"
)

// namePart matches the first part of a dotted name. Quotes are needed only around a name with a dot or a leading quote.
var namePart = regexp.MustCompile("^(?:\"(?:[^\"]|\"\")+\"|`(?:[^`]|``)+`|[^.\"`][^.]*)")

// splitName splits a name such as billing."line.item".amount, and removes the quotes.
func splitName(text string) (parts []string, err error) {
	if strings.ContainsFunc(text, unicode.IsControl) {
		return nil, errors.New("it has a control character")
	}
	for more := true; more; {
		part := namePart.FindString(text)
		text, more = strings.CutPrefix(text[len(part):], ".")
		if part == "" || !more && text != "" {
			return nil, errors.New("a part is empty, or its quotes do not match")
		}
		if quote := part[:1]; quote == `"` || quote == "`" {
			part = strings.ReplaceAll(part[1:len(part)-1], quote+quote, quote)
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// paramName returns the name of a column's parameter, which cannot have spaces or punctuation.
func paramName(column string) string {
	return strings.Map(func(r rune) rune {
		if r == '-' || r > unicode.MaxASCII || unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return '_'
	}, column)
}
