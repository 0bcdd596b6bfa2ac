// Package zone validates and compares the names of zones. A zone is a group of machines that can fail together, such as
// an availability zone or a rack. The empty name means that the zone is unknown.
package zone

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxNameBytes is the longest name of a zone. It equals the limit of a Kubernetes label's value.
const MaxNameBytes = 63

// Check returns an error if name cannot name a zone. It ignores surrounding spaces, and accepts the empty name.
func Check(name string) error {
	name = strings.TrimSpace(name)
	if len(name) > MaxNameBytes {
		return fmt.Errorf("the zone's name has %d bytes: use at most %d", len(name), MaxNameBytes)
	}
	if i := strings.IndexFunc(name, forbidden); i >= 0 {
		r, _ := utf8.DecodeRuneInString(name[i:])
		return fmt.Errorf("the zone's name contains %q: use letters, digits, spaces, '-', '_' and '.', as in eu-west-1a", r)
	}
	return nil
}

func forbidden(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(" -_.", r)
}

// Key returns the form in which names are compared: in lower case, and without spaces. Two spellings must count as one
// zone, because a shard that relied on both would be less safe than it seems.
func Key(name string) string {
	return strings.ToLower(strings.Join(strings.Fields(name), ""))
}

// Same reports whether a and b name the same zone. An unknown zone is not the same as any, including another unknown one.
func Same(a, b string) bool {
	key := Key(a)
	return key != "" && key == Key(b)
}
