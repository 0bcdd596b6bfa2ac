package remote

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
)

// secrets are strings that must be removed from responses. Some services echo the request's headers,
// and responses are logged and displayed.
type secrets []string

// minSecretBytes is the minimum length of a secret. Shorter strings would match by accident.
const minSecretBytes = 8

// secretsOf returns the words in the values of headers whose names suggest a secret. Other headers name
// accounts or versions, which a result may legitimately contain.
func secretsOf(h http.Header) (s secrets) {
	for name, values := range h {
		name = strings.ToLower(name)
		if !slices.ContainsFunc([]string{"auth", "cookie", "key", "token", "secret", "password"}, func(part string) bool {
			return strings.Contains(name, part)
		}) {
			continue
		}
		for _, value := range values {
			for _, word := range strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(" \t,;", r) }) {
				s = append(s, spellings(word)...)
			}
		}
	}
	slices.SortFunc(s, func(a, b string) int { return len(b) - len(a) }) // longest first, since one may contain another
	return s
}

// spellings returns a word and its parts. It omits the name in NAME=VALUE, since a result may have a
// field with that name.
func spellings(word string) []string {
	_, value, _ := strings.Cut(strings.TrimRight(word, "="), "=") // base64 ends in padding
	parts := strings.FieldsFunc(cmp.Or(value, word), func(r rune) bool { return r == '=' || r == '"' })
	return slices.DeleteFunc(append(parts, word), func(text string) bool { return len(text) < minSecretBytes })
}

// hide replaces the secrets in a text, including those with JSON-escaped slashes.
func (s secrets) hide(text []byte) []byte {
	for _, secret := range s {
		for _, spelt := range []string{secret, strings.ReplaceAll(secret, "/", `\/`)} {
			if bytes.Contains(text, []byte(spelt)) {
				text = bytes.ReplaceAll(text, []byte(spelt), bytes.Repeat([]byte("*"), len(spelt)))
			}
		}
	}
	return text
}

// hideIn is hide for strings, such as error messages about a response.
func (s secrets) hideIn(text string) string { return string(s.hide([]byte(text))) }

// mask hides the secrets in a body. JSON stays valid: a secret is found in a string however it is
// escaped, and a number that contains one becomes a string.
func (s secrets) mask(body []byte) []byte {
	if len(s) == 0 {
		return body
	}
	valid := withoutMark(body)
	if !json.Valid(valid) {
		return s.hide(body)
	}
	masked := replaceScalars(valid, func(raw []byte) []byte {
		text := raw
		if raw[0] == '"' {
			text = unquoteBytes(raw)
		}
		if hidden := s.hide(text); !bytes.Equal(hidden, text) {
			return quote(hidden)
		}
		return raw
	})
	if bytes.Equal(masked, valid) {
		return body
	}
	return masked
}
