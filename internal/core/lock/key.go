package lock

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Limits on a key. The service name that prefixes the key in the table does not count.
const (
	MaxKeyBytes    = 256
	MaxKeySegments = 16
)

// Reasons why a key is invalid.
var (
	ErrKeyEmpty    = errors.New("empty")
	ErrKeyTooLong  = fmt.Errorf("longer than %d bytes", MaxKeyBytes)
	ErrKeyTooDeep  = fmt.Errorf("more than %d segments", MaxKeySegments)
	ErrKeyNotUTF8  = errors.New("not UTF-8")
	ErrKeyNotNFC   = errors.New("not in Unicode normalization form C")
	ErrKeyControl  = errors.New("control character")
	ErrKeySegment  = errors.New(`empty, "." or ".." segment`)
	ErrKeyBoundary = errors.New("leading or trailing slash")
	ErrKeyRange    = errors.New("a range; lock the segment above it, or split keys into segments of the ranges that you need")
)

// KeyError reports why and where a key is invalid. It wraps one of the ErrKey errors.
type KeyError struct {
	Key  string
	Byte int // offset of the first error
	Err  error
}

// Error quotes at most the first 64 bytes of the key.
func (e *KeyError) Error() string {
	const quoted = 64
	key, more := e.Key, ""
	if len(key) > quoted {
		key, more = key[:quoted], "..."
	}
	return fmt.Sprintf("lock key %q%s: %v at byte %d", key, more, e.Err, e.Byte)
}

// Unwrap returns the underlying ErrKey error.
func (e *KeyError) Unwrap() error { return e.Err }

// CheckKey returns a *KeyError unless key is in canonical form: segments separated by '/', UTF-8 in NFC without
// control characters, no empty, "." or ".." segment, and within MaxKeyBytes and MaxKeySegments. It is for
// validating requests. Replicated code must not call it, since normalization depends on the Unicode version.
func CheckKey(key string) error {
	bad := func(at int, err error) error { return &KeyError{Key: key, Byte: at, Err: err} }
	switch {
	case key == "":
		return bad(0, ErrKeyEmpty)
	case len(key) > MaxKeyBytes:
		return bad(MaxKeyBytes, ErrKeyTooLong)
	case key[0] == '/':
		return bad(0, ErrKeyBoundary)
	case key[len(key)-1] == '/':
		return bad(len(key)-1, ErrKeyBoundary)
	}
	for i, r := range key {
		if r == utf8.RuneError {
			if _, size := utf8.DecodeRuneInString(key[i:]); size == 1 {
				return bad(i, ErrKeyNotUTF8)
			}
		}
		if unicode.IsControl(r) {
			return bad(i, ErrKeyControl)
		}
	}
	for start, segments := 0, 1; ; segments++ {
		if segments > MaxKeySegments {
			return bad(start, ErrKeyTooDeep)
		}
		segment, rest, more := strings.Cut(key[start:], "/")
		if segment == "" || segment == "." || segment == ".." {
			return bad(start, ErrKeySegment)
		}
		if !more {
			if isRange(segment) {
				return bad(start, ErrKeyRange)
			}
			break
		}
		start = len(key) - len(rest)
	}
	if n := norm.NFC.QuickSpanString(key); n < len(key) && !norm.NFC.IsNormalString(key) {
		return bad(n, ErrKeyNotNFC)
	}
	return nil
}

// Visible returns the key as it appears to a reader: invisible characters are removed, all white space becomes
// plain spaces, and each segment is trimmed. If the result is not a valid key, for example because a segment
// became empty, Visible returns key unchanged.
func Visible(key string) string {
	if !hasInvisible(key) {
		return key
	}
	segments := strings.Split(key, "/")
	for i, s := range segments {
		segments[i] = strings.TrimSpace(strings.Map(func(r rune) rune {
			switch {
			case unicode.IsSpace(r):
				return ' '
			case unicode.In(r, invisibleRanges...):
				return -1
			}
			return r
		}, s))
	}
	seen := norm.NFC.String(strings.Join(segments, "/"))
	if CheckKey(seen) != nil {
		return key
	}
	return seen
}

var invisibleRanges = []*unicode.RangeTable{unicode.Cf, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector}

// hasInvisible reports whether key has invisible characters or white space that Visible may change. It is false for nearly
// every key.
func hasInvisible(key string) bool {
	for i := 0; i < len(key); i++ {
		switch c := key[i]; {
		case c >= utf8.RuneSelf:
			r, size := utf8.DecodeRuneInString(key[i:])
			if unicode.IsSpace(r) || unicode.In(r, invisibleRanges...) {
				return true
			}
			i += size - 1
		case c == ' ':
			startsSegment := i == 0 || key[i-1] == '/'
			endsSegment := i == len(key)-1 || key[i+1] == '/'
			if startsSegment || endsSegment {
				return true
			}
		}
	}
	return false
}

// isRange reports whether a segment looks like "[100,200)". That syntax is reserved for range locks, which are
// not supported; see the package comment.
func isRange(segment string) bool {
	first, last := segment[0], segment[len(segment)-1]
	opens := first == '[' || first == '('
	closes := last == ']' || last == ')'
	return opens && closes && strings.Contains(segment, ",")
}

// Service returns the first segment of a node's path.
func Service(key string) string {
	service, _, _ := strings.Cut(key, "/")
	return service
}

// parent returns the path of the parent node, or false if key is a service.
func parent(key string) (string, bool) {
	i := strings.LastIndexByte(key, '/')
	if i < 0 {
		return "", false
	}
	return key[:i], true
}
