package declare

import (
	"errors"
	"regexp"
	"strings"
)

// Keys may contain spaces and commas, so two keys that a typo has joined are a valid key, which conflicts with neither
// of them. These patterns must spare keys such as "order/{id}/line items/{n}" and "cell/{x},{y}".
var (
	keyAndMode = regexp.MustCompile(
		`(?i)(?:[,;(\[]|\s-\s|\}(?:[\s=]|:\s)|/[^:]*\}:|\smode\s*[:=])\s*(?:shared|exclusive|commute)[)\]]?$|` +
			`^\S+\s+(?:shared|exclusive|commute)$|^(?:shared|exclusive|commute|key):\s`)
	twoKeys   = regexp.MustCompile(`(?:\}[\s,;]|[,;]\s|\s-\s)[\s,;&+|-]*(?:and\s+)?[^\s{}/]+/|\}(?:[,;]\s|\s+-\s)\s*[^\s{}/]+$`)
	separator = regexp.MustCompile(`[\s,;]+`)
	// betweenValues matches what separates two parameters of one segment.
	betweenValues = regexp.MustCompile(`\}[\s,;]+\{`)
)

// checkIntent rejects a template that is valid, but cannot be what its author meant.
func checkIntent(key string) error {
	switch {
	case keyAndMode.MatchString(key):
		return errors.New(`it looks like a key and its mode; write {"key": "…", "mode": "shared"}`)
	case twoKeys.MatchString(key), repeatsItsStart(key):
		return errors.New("it looks like two keys; make each an entry of its own in the list")
	}
	return nil
}

// repeatsItsStart reports whether the text before the first parameter occurs again after a separator.
func repeatsItsStart(key string) bool {
	start, rest, _ := strings.Cut(key, "{")
	return start != "" && strings.Contains(separator.ReplaceAllString(rest, " "), " "+start+"{")
}

// MayBeTwoKeys reports whether a template that Check accepts could still be the result of a typo.
func MayBeTwoKeys(key string) bool {
	return separator.MatchString(betweenValues.ReplaceAllString(key, ""))
}
