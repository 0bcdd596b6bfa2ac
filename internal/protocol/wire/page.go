package wire

import (
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// LockPlace is the position at which a page of locks ended.
type LockPlace struct {
	Path  string
	Shard uint32
}

// String returns the page token.
func (p LockPlace) String() string { return p.Path + " " + strconv.FormatUint(uint64(p.Shard), 10) }

// PlaceOfLock returns the position just after a lock.
func PlaceOfLock(service, key string, shard uint32) LockPlace {
	if key != "" {
		service += "/" + key
	}
	return LockPlace{service, shard}
}

// ParseLockPlace parses a page token produced by String.
func ParseLockPlace(token string) (LockPlace, *reason.Error) {
	at := strings.LastIndexByte(token, ' ') // keys may contain spaces too
	if at > 0 {
		if shard, err := strconv.ParseUint(token[at+1:], 10, 32); err == nil {
			return LockPlace{token[:at], uint32(shard)}, nil
		}
	}
	return LockPlace{}, NotAToken(token)
}

// NotAToken returns the error for an invalid page token.
func NotAToken(token string) *reason.Error {
	return reason.New(reason.InvalidField, "use next_page_token of the previous page", "page_token %.40q is not valid for this list", token)
}

// From returns the key at which a shard's listing resumes after this position.
func (p LockPlace) From(shard uint32) string {
	if shard > p.Shard {
		return p.Path
	}
	return p.Path + "\x00" // no key contains a NUL
}
